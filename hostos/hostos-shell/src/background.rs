//! Commands in the background, and subshells that need it, as processes: each starts from a copy of this shell's state.
#![allow(unsafe_code, reason = "a descriptor is handed from one shell to the other")]

use std::io::{Seek as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::process::{ExitCode, Stdio};

use brush_core::builtins::BoxFuture;
use brush_core::traps::TrapSignal;
use brush_core::{
    CommandArg, Error, ExecutionResult, ProfileLoadBehavior, RcLoadBehavior, ShellValue, ShellVariable,
    commands,
};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::errors::{ExecutionContext, Shell};
use crate::{glob_words, jobs, script, signals, tree, words};

/// The command that starts what stood before `&`. Its input is that part of the syntax tree.
pub(crate) const START: &str = "__start_in_background";
/// The command that runs its argument in a process of its own.
pub(crate) const SUBSHELL: &str = "__subshell";
/// What `$!` is.
pub(crate) const PROCESS: &str = "__last_background_process";

/// How a shell finds its state.
const RESUME: &str = "--state-in-descriptor=";
/// Above what most scripts use.
const DESCRIPTORS_FROM: i32 = 200;

/// The command [`START`].
pub(crate) fn start(
    context: ExecutionContext<'_>,
    _args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let mut part =
            serde_json::from_str(&std::io::read_to_string(context.stdin())?).map_err(std::io::Error::from)?;
        let text = jobs::describe(&part);
        as_process(&mut part, context.shell);
        let is_interactive = context.shell.options().interactive;
        let child = spawn(&context, json!({ "complete_commands": [[[part, "Sequence"]]] }), |command| {
            command.stdin(Stdio::null());
            // Keys of the terminal are not for it.
            if is_interactive {
                command.process_group(0);
            }
        })?;
        let (number, pid) = jobs::add(context.shell, child, text)?;
        context.shell.set_env_global(PROCESS, ShellVariable::new(pid.to_string()))?;
        if is_interactive && !context.shell.is_subshell() {
            writeln!(context.stderr(), "[{number}] {pid}")?;
        }
        Ok(ExecutionResult::success())
    })
}

/// The command [`SUBSHELL`].
pub(crate) fn subshell(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let text = args.get(1).map(ToString::to_string).unwrap_or_default();
        let text = glob_words::replace(context.shell, &text).unwrap_or(text);
        let program = tree::adapted(context.shell, &text).or_else(|| tree::parse(context.shell, &text));
        let program = program.ok_or_else(|| std::io::Error::other("syntax error in a subshell"))?;
        let mut child = spawn(&context, program, |_| {})?;
        Ok(ExecutionResult::new(jobs::exit_code(child.wait().await)))
    })
}

fn spawn(
    context: &ExecutionContext<'_>,
    mut program: Value,
    prepare: impl FnOnce(&mut Command),
) -> Result<Child, Error> {
    keep_process_id(&mut program);
    let descriptors: Vec<i32> =
        context.iter_fds().map(|(number, _)| number).filter(|number| *number > 2).collect();
    let free = descriptors.iter().fold(DESCRIPTORS_FROM, |free, number| free.max(number + 1));
    let state = json!({
        "shell": state(context.shell)?, "program": program, "descriptors": descriptors,
        "suppress_errexit": context.params.suppress_errexit,
    });
    let mut file =
        std::fs::File::from(memfd_create(c"shell", MFdFlags::MFD_CLOEXEC).map_err(std::io::Error::from)?);
    file.write_all(state.to_string().as_bytes())?;
    file.rewind()?;
    let inherited = fcntl(&file, FcntlArg::F_DUPFD(free)).map_err(std::io::Error::from)?;
    // SAFETY: this descriptor was made on the line above, and has no other owner.
    let inherited = unsafe { OwnedFd::from_raw_fd(inherited) };
    let argument = format!("{RESUME}{}", inherited.as_raw_fd());
    let mut command =
        commands::compose_std_command(context, "/proc/self/exe", "bash", &[argument], false)?.into();
    prepare(&mut command);
    Ok(command.spawn()?)
}

/// `$$` of a tree that another process will run is still this one.
fn keep_process_id(tree: &mut Value) {
    match tree {
        Value::Array(items) => items.iter_mut().for_each(keep_process_id),
        Value::Object(fields) => {
            for (key, field) in fields {
                match field {
                    Value::String(word) if key == "value" => {
                        *word = words::replaced(word, &["$$", "${$}"], &std::process::id().to_string());
                    }
                    _ if key == "HereDocument" && field[1]["requires_expansion"] != true => {}
                    _ => keep_process_id(field),
                }
            }
        }
        _ => {}
    }
}

/// The command of a list that has only one.
pub(crate) fn only_command(list: &mut Value) -> Option<&mut Value> {
    // What is usual is not written down.
    let is_plain = ["/additional", "/first/bang", "/first/timed", "/first/seq/1"];
    is_plain.iter().all(|path| list.pointer(path).is_none()).then(|| list.pointer_mut("/first/seq/0"))?
}

/// This shell's state as a shell of its own takes it up: its standard descriptors are the process', and
/// traps are not inherited.
fn state(shell: &Shell) -> std::io::Result<Value> {
    let mut copy = shell.clone();
    copy.options_mut().interactive = false;
    copy.options_mut().enable_job_control = false;
    let traps: Vec<TrapSignal> = copy
        .traps()
        .iter_handlers()
        .filter(|(_, handler)| !handler.command.is_empty())
        .map(|(signal, _)| signal)
        .collect();
    for signal in traps {
        copy.traps_mut().remove_handlers(signal);
    }
    let mut state = serde_json::to_value(&copy)?;
    state["depth"] = 0.into();
    keep_process_id(&mut state["funcs"]);
    state["open_files"] = json!({ "files": { "0": "stdin", "1": "stdout", "2": "stderr" } });
    Ok(state)
}

/// A program alone takes the place of its shell, so that `kill $!` reaches it.
fn as_process(part: &mut Value, shell: &Shell) {
    let Some(command) = only_command(part).and_then(|command| command.get_mut("Simple")) else { return };
    let Some(name) = command.pointer("/word_or_name/value").and_then(Value::as_str) else { return };
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./+".contains(c));
    let known = shell.funcs().get(name).is_some()
        || shell.builtins().get(name).is_some_and(|builtin| !builtin.disabled)
        || shell.aliases().contains_key(name);
    if !plain || known || !command["prefix"].is_null() {
        return;
    }
    let word = command["word_or_name"].clone();
    command["word_or_name"]["value"] = "exec".into();
    if command["suffix"].is_null() {
        command["suffix"] = json!([]);
    }
    if let Some(suffix) = command["suffix"].as_array_mut() {
        suffix.insert(0, json!({ "Word": word }));
    }
}

/// The other side of [`spawn`], if `words` say so: takes the state up and runs the given command.
pub(crate) fn resume(words: &[String]) -> Option<ExitCode> {
    let descriptor: i32 = words.get(1)?.strip_prefix(RESUME)?.parse().ok()?;
    if descriptor < DESCRIPTORS_FROM {
        return None;
    }
    // SAFETY: the parent process put the state there for us; nothing else knows of it.
    let file = unsafe { std::fs::File::from_raw_fd(descriptor) };
    let mut state: Value = serde_json::from_reader(std::io::BufReader::new(file)).ok()?;
    // Before there are descriptors of our own.
    let listed =
        |number: i32| state["descriptors"].as_array().is_some_and(|all| all.contains(&number.into()));
    let inherited: Vec<_> =
        brush_core::sys::fd::try_iter_open_fds().filter(|(number, _)| listed(*number)).collect();
    let shell: Shell = serde_json::from_value(state["shell"].take()).ok()?;
    let program = serde_json::from_value(state["program"].take()).ok()?;
    Some(script::in_runtime("bash", async move {
        let mut shell = shell;
        restore_computed_variables(&mut shell).await;
        script::equip(&mut shell);
        for (number, file) in inherited {
            shell.open_files_mut().set_fd(number, file);
        }
        let mut params = shell.default_exec_params();
        params.suppress_errexit = state["suppress_errexit"] == true;
        let work = async |shell: &mut Shell| {
            let result = shell.run_program(program, &params).await;
            signals::deliver(shell).await;
            let _ = shell.on_exit().await;
            result
        };
        script::to_the_end(&mut shell, work).await
    }))
}

/// `RANDOM`, `PIPESTATUS` and the like are functions, which a copy of the state does not carry.
async fn restore_computed_variables(shell: &mut Shell) {
    let is_computed = |variable: &ShellVariable| matches!(variable.value(), ShellValue::Dynamic { .. });
    let new = brush_core::Shell::builder_with_extensions::<crate::errors::Extensions>()
        .profile(ProfileLoadBehavior::Skip)
        .rc(RcLoadBehavior::Skip)
        .build()
        .await;
    let Ok(mut new) = new else { return };
    crate::assignments::install(&mut new);
    for (name, variable) in new.env().iter() {
        if name == "BASHPID" || is_computed(variable) && shell.env_var(name).is_some_and(is_computed) {
            let _ = shell.set_env_global(name, variable.clone());
        }
    }
}
