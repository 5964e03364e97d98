//! Commands in the background, and subshells that need it, as processes: each starts from a copy of this shell's state.
#![allow(unsafe_code, reason = "a descriptor is handed from one shell to the other")]

use std::io::{Seek as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::process::{ExitCode, Stdio};

use brush_core::builtins::BoxFuture;
use brush_core::functions::Registration;
use brush_core::openfiles::OpenFiles;
use brush_core::traps::TrapSignal;
use brush_core::{
    CommandArg, Error, ExecutionResult, ProfileLoadBehavior, RcLoadBehavior, ShellValue, ShellVariable,
    commands,
};
use brush_parser::ast::{
    self, AndOrList, CommandPrefixOrSuffixItem, CompoundList, CompoundListItem, IoRedirect, Program,
    SeparatorOperator,
};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::errors::{ExecutionContext, Shell};
use crate::walk::Node;
use crate::{glob_words, jobs, script, signals, syntax, tree, words};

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

/// The command that replaces `list &`. The list is its input, which `set -x` does not show.
pub(crate) fn call(list: &AndOrList) -> Option<String> {
    // Through `Value`, as the state is, so that the tree's serde code is compiled for one format only.
    let json = serde_json::to_value(list).ok()?.to_string();
    Some(format!("{START} <<< {}", words::quoted(&json)))
}

/// The command [`START`].
pub(crate) fn start(
    context: ExecutionContext<'_>,
    _args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let mut list: AndOrList = serde_json::from_str(&std::io::read_to_string(context.stdin())?)
            .and_then(serde_json::from_value)
            .map_err(std::io::Error::from)?;
        let text = list.to_string();
        as_process(&mut list, context.shell);
        let commands = CompoundList(vec![CompoundListItem(list, SeparatorOperator::Sequence)]);
        let is_interactive = context.shell.options().interactive;
        let child = spawn(&context, Program { complete_commands: vec![commands] }, |command| {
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
        let program = tree::adapted(context.shell, &text).or_else(|| context.shell.parse_string(&text).ok());
        let program = program.ok_or_else(|| std::io::Error::other("syntax error in a subshell"))?;
        let mut child = spawn(&context, program, |_| {})?;
        Ok(ExecutionResult::new(jobs::exit_code(child.wait().await)))
    })
}

fn spawn(
    context: &ExecutionContext<'_>,
    mut program: Program,
    prepare: impl FnOnce(&mut Command),
) -> Result<Child, Error> {
    keep_process_id(Node::Program(&mut program));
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
fn keep_process_id(mut node: Node<'_>) {
    let text = match &mut node {
        Node::Word(word, _) => &mut word.value,
        Node::Arithmetic(text) => &mut **text,
        Node::Redirect(IoRedirect::HereDocument(_, document)) if !document.requires_expansion => return,
        other => return other.children(&mut keep_process_id),
    };
    *text = words::replaced(text, &["$$", "${$}"], &std::process::id().to_string());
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
    for (name, original) in shell.funcs().iter() {
        let mut definition = original.definition().clone();
        keep_process_id(Node::Function(&mut definition));
        let mut function = Registration::new(definition, original.source());
        if original.is_exported() {
            function.export();
        }
        copy.funcs_mut().update(name.clone(), function);
    }
    let standard =
        [(0, std::io::stdin().into()), (1, std::io::stdout().into()), (2, std::io::stderr().into())];
    *copy.open_files_mut() = OpenFiles::default();
    copy.open_files_mut().update_from(standard.into_iter());
    let mut state = serde_json::to_value(&copy)?;
    // A copy counts as a subshell, and the crate has no setter for that.
    state["depth"] = 0.into();
    Ok(state)
}

/// A program alone takes the place of its shell, so that `kill $!` reaches it.
fn as_process(list: &mut AndOrList, shell: &Shell) {
    let Some(ast::Command::Simple(command)) = syntax::only_command(list) else { return };
    let Some(word) = &mut command.word_or_name else { return };
    let name = word.value.as_str();
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./+".contains(c));
    let known = shell.funcs().get(name).is_some()
        || shell.builtins().get(name).is_some_and(|builtin| !builtin.disabled)
        || shell.aliases().contains_key(name);
    if !plain || known || command.prefix.is_some() {
        return;
    }
    command.suffix.get_or_insert_default().0.insert(0, CommandPrefixOrSuffixItem::Word(word.clone()));
    word.value = "exec".into();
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
