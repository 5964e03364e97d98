//! Runs a command or a script to its end.

use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use brush_builtins::BuiltinSet;
use brush_core::builtins::{BoxFuture, CommandExecuteFunc, Registration};
use brush_core::openfiles::OpenFile;
use brush_core::{CommandArg, Error, ExecutionResult, ProfileLoadBehavior, RcLoadBehavior, SourceInfo};
use tokio::runtime::Builder;

use crate::call::{Call, Work};
use crate::errors::{ExecutionContext, Extensions, Shell};
use crate::{
    assignments, background, builtins, glob, jobs, printf, read, regex_test, rewrite, signals, sockets,
    source, wait,
};

/// The crate's own.
static EVAL: OnceLock<CommandExecuteFunc<Extensions>> = OnceLock::new();

/// The exit code of a usage error, as in bash.
pub(crate) const MISUSED: u8 = 2;

/// A command has so long to end after a signal came that asks the shell to end; a subshell, which is a task
/// of this process, does not get it.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn run(call: Call) -> ExitCode {
    let name = call.name.clone();
    in_runtime(&name, async move {
        let name = call.name.clone();
        match start(&call).await {
            Ok(mut shell) => {
                let (work, args) = (call.work, call.args);
                to_the_end(&mut shell, async |shell: &mut Shell| perform(shell, work, args).await).await
            }
            Err(error) => {
                eprintln!("{name}: {error}");
                MISUSED
            }
        }
    })
}

/// Runs a shell's work in the runtime that the crate wants.
pub(crate) fn in_runtime(name: &str, work: impl Future<Output = u8>) -> ExitCode {
    let runtime = match Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("{name}: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(work);
    // What runs in the background may go on; nothing waits for it.
    runtime.shutdown_background();
    ExitCode::from(code)
}

async fn start(call: &Call) -> Result<Shell, Error> {
    let mut shell = build(call, call.interactive).await?;
    load_settings(&mut shell, call).await?;
    Ok(shell)
}

/// A shell as the call wants it, with its commands, before it has read any settings.
pub(crate) async fn build(call: &Call, interactive: bool) -> Result<Shell, Error> {
    // The crate enters the working directory for each program, which would start none where `sudo -u` or `su` has
    // left a directory to a user who may not enter it.
    if std::env::set_current_dir(".").is_err() {
        std::env::set_current_dir("/")?;
    }
    let is_script = matches!(call.work, Work::Script(_));
    let mut shell = brush_core::Shell::builder_with_extensions::<Extensions>()
        .enable_options(call.on.clone())
        .disable_options(call.off.clone())
        .enable_shopt_options(call.shopt_on.clone())
        .disable_shopt_options(call.shopt_off.clone())
        .command_string_mode(matches!(call.work, Work::Command(_)))
        .read_commands_from_stdin(call.work == Work::Session)
        .interactive(interactive)
        .login(call.login)
        .shell_name(call.name.clone())
        // A script gets its arguments when it is run.
        .maybe_shell_args((!is_script).then(|| call.args.clone()))
        .profile(ProfileLoadBehavior::Skip)
        .rc(RcLoadBehavior::Skip)
        .build()
        .await?;
    equip(&mut shell);
    // Installers take a shell with BASH_VERSION and without this for one that was not started as `sh`.
    if (call.is_sh || shell.options().posix_mode) && shell.env_var("POSIXLY_CORRECT").is_none() {
        shell.set_env_global("POSIXLY_CORRECT", brush_core::ShellVariable::new("y"))?;
    }
    Ok(shell)
}

/// Reads what a login or someone at a terminal set up.
pub(crate) async fn load_settings(shell: &mut Shell, call: &Call) -> Result<(), Error> {
    let options = shell.options();
    if call.bare || !(options.interactive || options.login_shell) {
        return Ok(());
    }
    let rc_file = call.rc_file.as_ref().map(|path| RcLoadBehavior::LoadCustom(path.into()));
    shell
        .load_config(&ProfileLoadBehavior::LoadDefault, &rc_file.unwrap_or(RcLoadBehavior::LoadDefault))
        .await
}

/// Gives a shell its commands.
pub(crate) fn equip(shell: &mut Shell) {
    for (name, builtin) in brush_builtins::default_builtins(BuiltinSet::BashMode) {
        shell.register_builtin(name, builtin);
    }
    // The built-in one ends processes with SIGKILL by default, and knows one at a time.
    if let Some(kill) = shell.builtin_mut("kill") {
        kill.disabled = true;
    }
    let own: [(&str, CommandExecuteFunc<Extensions>); 8] = [
        (builtins::INTERRUPT, builtins::end_if_interrupted),
        (glob::COMMAND, glob::run),
        (regex_test::COMMAND, regex_test::run),
        (background::START, background::start),
        (background::SUBSHELL, background::subshell),
        (sockets::CONNECT, sockets::connect),
        (sockets::RELEASE, sockets::release),
        (signals::DELIVER, signals::run_traps),
    ];
    let like = shell.builtins().get(":").cloned().expect("the crate has it");
    for (name, execute_func) in own {
        shell.register_builtin(name, Registration { execute_func, ..like.clone() });
    }
    if let Some(eval) = shell.builtin_mut("eval") {
        let _ = EVAL.set(eval.execute_func);
        eval.execute_func = rewritten_eval;
    }
    signals::watch_traps(shell);
    glob::install(shell);
    assignments::install(shell);
    source::replace(shell);
    wait::replace(shell);
    read::replace(shell);
    printf::replace(shell);
    jobs::replace(shell);
    builtins::wrap(shell);
    // The crate's own standard input reads ahead: what follows a line would be lost for the next command. Its own
    // output is "inherited" by programs, wherever it stands: after `2>&1` that would be stderr again.
    let (stdin, stdout, stderr) = (std::io::stdin(), std::io::stdout(), std::io::stderr());
    for (number, standard) in [(0, stdin.as_fd()), (1, stdout.as_fd()), (2, stderr.as_fd())] {
        if let Ok(copy) = standard.try_clone_to_owned() {
            shell.open_files_mut().set_fd(number, OpenFile::File(copy.into()));
        }
    }
}

/// `eval` of a text that is to be rewritten.
fn rewritten_eval(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    let words: Vec<String> = args.iter().skip(1).map(ToString::to_string).collect();
    let text = words.join(" ");
    if !rewrite::is_needed(context.shell, &text) {
        return EVAL.get().expect("it was set before")(context, args);
    }
    Box::pin(
        async move { rewrite::run(context.shell, &text, &SourceInfo::from("eval"), &context.params).await },
    )
}

/// Does `work`, and what signals request.
pub(crate) async fn to_the_end(
    shell: &mut Shell,
    work: impl AsyncFnOnce(&mut Shell) -> Result<ExecutionResult, Error>,
) -> u8 {
    let given_up = tokio::select! {
        biased;
        result = work(shell) => Err(result),
        code = unhandled_signal() => Ok(code),
    };
    match given_up {
        Err(Ok(_)) => {
            signals::deliver(shell).await;
            shell.last_exit_status()
        }
        Err(Err(error)) => {
            let mut stderr = shell.stderr();
            let _ = shell.display_error(&mut stderr, &error);
            1
        }
        // What was interrupted cannot be taken up again.
        Ok(code) => {
            signals::deliver(shell).await;
            let _ = shell.on_exit().await;
            code
        }
    }
}

async fn perform(shell: &mut Shell, mut work: Work, args: Vec<String>) -> Result<ExecutionResult, Error> {
    // The crate runs scripts from their files; one that is to be rewritten is read here.
    if let Work::Script(path) = &work
        && let Ok(bytes) = std::fs::read(path)
        && let text = String::from_utf8_lossy(&bytes).into_owned()
        // A pipe cannot be read again, and the crate refuses a comment in Latin-1.
        && (!Path::new(path).is_file() || text.as_bytes() != bytes || rewrite::is_needed(shell, &text))
    {
        let _ = source::SCRIPT.set(path.clone());
        shell.current_shell_args_mut().clone_from(&args);
        work = Work::Command(text);
    }
    match work {
        Work::Command(text) => {
            let params = shell.default_exec_params();
            shell.start_command_string_mode();
            let result = rewrite::run(shell, &text, &SourceInfo::from("-c"), &params).await;
            shell.end_command_string_mode()?;
            signals::deliver(shell).await;
            let _ = shell.on_exit().await;
            result
        }
        Work::Script(path) => shell.run_script(Path::new(&path), args.into_iter()).await,
        Work::Session | Work::Help | Work::Version => Ok(ExecutionResult::success()),
    }
}

/// Ends when a signal came that asks the shell to end, and the command that runs does not end of itself. The
/// code is that of the signal.
async fn unhandled_signal() -> u8 {
    loop {
        let code = signals::arrived().await;
        let began = tokio::time::Instant::now();
        while signals::waiting().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if matches!(code, 130 | 131 | 143) && began.elapsed() > TIMEOUT && signals::waiting().is_some() {
                return code;
            }
        }
    }
}
