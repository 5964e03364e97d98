//! Ties local machines to the user's login, if systemd manages the login.
//!
//! A command that starts machines first moves itself into a scope of the user's systemd manager. Unlike a service, a
//! scope keeps the groups and variables of the shell. The scope outlives the terminal or editor, and is stopped when
//! the user's last session ends. The `watcher` then shuts the machine down. Every background process must move into
//! such a scope, because a process that stays in a session keeps the user logged in.

use std::path::Path;
use std::process::Stdio;
use std::sync::Once;
use std::time::{Duration, Instant};
use std::{io, thread};

const LIMIT: Duration = Duration::from_secs(20);
const MANAGER: [&str; 3] =
    ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];

static ENTERED: Once = Once::new();

/// Moves this process into a scope of its own, once.
pub fn enter() {
    ENTERED.call_once(|| {
        // Use a new thread, because the caller's thread may already have an async runtime.
        if let Ok(Err(error)) = thread::spawn(enter_scope).join() {
            tracing::debug!(%error, "machines are not tied to the login");
        }
    });
}

/// Makes later calls of [`enter`] do nothing, so that a background process stays in its current scope or service.
pub(crate) fn stay() {
    ENTERED.call_once(|| {});
}

fn enter_scope() -> io::Result<()> {
    let pid = std::process::id();
    // The name includes the start time, because a scope outlives its first process, whose pid may be reused.
    let scope =
        format!("rmachine-{pid}-{}.scope", workstation_os::start_time(pid.cast_signed()).unwrap_or_default());
    let pid = pid.to_string();
    let call: [&[&str]; 7] = [
        &["call"],
        &MANAGER,
        &["StartTransientUnit", "ssa(sv)a(sa(sv))", &scope, "fail", "3"],
        &["Description", "s", "Machines of rmachine"],
        &["CollectMode", "s", "inactive-or-failed"],
        &["PIDs", "au", "1", &pid],
        &["0"],
    ];
    call_manager("busctl", &call.concat())?;
    // The call has only queued a job.
    let start = Instant::now();
    while !workstation_os::is_in_control_group(&scope) {
        if start.elapsed() > LIMIT / 4 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Runs one of systemd's clients with `--user`.
pub(super) fn call_manager(program: &str, arguments: &[&str]) -> io::Result<()> {
    if !std::env::var_os("XDG_RUNTIME_DIR")
        .is_some_and(|dir| Path::new(&dir).join("systemd/private").exists())
    {
        return Err(io::Error::other("this login has no systemd"));
    }
    let mut command = tokio::process::Command::new(program);
    command.arg("--user").args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(async { tokio::time::timeout(LIMIT, command.output()).await })??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
}
