//! The processes that `&` has started, and the commands `jobs` and `disown`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::{Mutex, OnceLock, PoisonError};

use brush_core::builtins::{BoxFuture, CommandExecuteFunc};
use brush_core::{CommandArg, Error, ExecutionResult, ShellVariable};
use tokio::sync::watch;

use crate::errors::{ExecutionContext, Extensions, Shell};

/// The process ids of a shell's jobs, in the order of their numbers. A variable, so that each subshell has its own.
const LIST: &str = "__jobs";
/// A longer list loses the jobs that have ended.
const LONGEST_LIST: usize = 1024;

/// The crate's own `jobs`, which knows stopped programs.
static STOPPED: OnceLock<CommandExecuteFunc<Extensions>> = OnceLock::new();
/// Of this shell and its subshells, by process id.
static JOBS: Mutex<BTreeMap<u32, Job>> = Mutex::new(BTreeMap::new());

/// A process that was started in the background.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) pid: u32,
    /// How it ended, once it has.
    pub(crate) code: watch::Receiver<Option<u8>>,
    /// Its exit was reported, or it is disowned: `wait` passes over it.
    pub(crate) reported: bool,
    /// Of the subshell that started it.
    depth: usize,
    text: String,
}

impl Job {
    fn is_running(&self) -> bool {
        !self.reported && self.code.borrow().is_none()
    }
}

pub(crate) fn replace(shell: &mut Shell) {
    if let Some(jobs) = shell.builtin_mut("jobs") {
        let _ = STOPPED.set(std::mem::replace(&mut jobs.execute_func, list));
    }
    if let Some(builtin) = shell.builtin_mut("disown") {
        builtin.execute_func = disown;
    }
}

/// Makes a process a job of `shell`, and returns its number and process id.
pub(crate) fn add(
    shell: &mut Shell,
    mut child: tokio::process::Child,
    text: String,
) -> Result<(usize, u32), Error> {
    let pid = child.id().unwrap_or_default();
    let (ended, code) = watch::channel(None);
    tokio::spawn(async move { ended.send_replace(Some(exit_code(child.wait().await))) });
    let mut jobs = own(shell);
    // Numbers begin again once nothing is left to wait for.
    let is_over = |job: &Job| job.reported || shell.options().interactive && !job.is_running();
    if jobs.len() >= LONGEST_LIST || jobs.iter().all(is_over) {
        jobs.retain(Job::is_running);
    }
    let job = Job { pid, code, reported: false, depth: shell.depth(), text };
    JOBS.lock().unwrap_or_else(PoisonError::into_inner).insert(pid, job);
    let pids: Vec<String> = jobs.iter().map(|job| job.pid).chain([pid]).map(|pid| pid.to_string()).collect();
    let mut variable = ShellVariable::new(pids.join(" "));
    variable.hide_from_enumeration();
    shell.set_env_global(LIST, variable)?;
    Ok((pids.len(), pid))
}

/// As `$?` has it.
pub(crate) fn exit_code(status: std::io::Result<ExitStatus>) -> u8 {
    let code = status.map_or(Some(127), |status| status.code().or_else(|| Some(128 + status.signal()?)));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

pub(crate) fn find(pid: u32) -> Option<Job> {
    JOBS.lock().unwrap_or_else(PoisonError::into_inner).get(&pid).cloned()
}

/// The process id of the stopped program that `%NUMBER` names, unless a job that runs has the number.
pub(crate) fn stopped(shell: &Shell, name: &str) -> Option<String> {
    let number: usize = name.strip_prefix('%')?.parse().ok()?;
    if own(shell).get(number.checked_sub(1)?).is_some_and(Job::is_running) {
        return None;
    }
    Some(shell.jobs().jobs.iter().find(|job| job.id == number)?.representative_pid()?.to_string())
}

pub(crate) fn mark_reported(pid: u32) {
    if let Some(job) = JOBS.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&pid) {
        job.reported = true;
    }
}

/// The jobs that `shell` itself has started, oldest first.
pub(crate) fn own(shell: &Shell) -> Vec<Job> {
    visible(shell).into_iter().filter(|job| job.depth == shell.depth()).collect()
}

/// A subshell without jobs shows those of its parent, as in `kill $(jobs -p)`.
fn visible(shell: &Shell) -> Vec<Job> {
    shell.env_str(LIST).unwrap_or_default().split(' ').filter_map(|pid| find(pid.parse().ok()?)).collect()
}

/// The options of a command, and the jobs that it names by `%NUMBER`, `%%` or process id, with their numbers. If it
/// names none: those that run.
fn select(shell: &Shell, args: &[CommandArg]) -> (String, Vec<(usize, Job)>) {
    let (options, names): (Vec<_>, Vec<_>) =
        args.iter().skip(1).map(ToString::to_string).partition(|word| word.starts_with('-'));
    let mut jobs: Vec<_> = (1..).zip(visible(shell)).collect();
    let last = jobs.len();
    jobs.retain(|(number, job)| {
        let is_named = |name: &String| {
            [format!("%{number}"), job.pid.to_string()].contains(name)
                || *number == last && ["%", "%%", "%+"].contains(&name.as_str())
        };
        if names.is_empty() { job.is_running() } else { names.iter().any(is_named) }
    });
    (options.concat(), jobs)
}

fn list(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let (options, jobs) = select(context.shell, &args);
        for (number, job) in jobs.iter().filter(|_| !options.contains('s')) {
            let pid = if options.contains('l') { job.pid.to_string() } else { String::new() };
            let state = if job.is_running() { "Running" } else { "Done" };
            let text = job.text.replace('\n', " ");
            let line = format!("[{number}]  {pid} {state:<24}{text} &");
            writeln!(context.stdout(), "{}", if options.contains('p') { job.pid.to_string() } else { line })?;
        }
        if context.shell.jobs().jobs.is_empty() {
            return Ok(ExecutionResult::success());
        }
        STOPPED.get().expect("it was set before")(context, args).await
    })
}

/// No job is sent a hangup by this shell, so only `wait` and `jobs` notice.
fn disown(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    let (options, jobs) = select(context.shell, &args);
    let count = if args.len() == 1 { 1 } else { jobs.len() };
    if !options.contains('h') {
        jobs.iter().rev().take(count).for_each(|(_, job)| mark_reported(job.pid));
    }
    Box::pin(async { Ok(ExecutionResult::success()) })
}
