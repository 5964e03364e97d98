//! Waits for cloud-init to finish. A host accepts logins long before the user's cloud-init scripts have run, and those
//! scripts may still mount the engine's disk, add a CA or reboot the host.

use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, ErrorKind, Event, Session};

use crate::Shell;

/// How long to wait for cloud-init, unless `--timeout` is longer.
const LIMIT: Duration = Duration::from_secs(900);
/// How long each poll waits. It is short, so that Ctrl-C is noticed.
const WAIT: Duration = Duration::from_secs(5);
/// A command that succeeds if the host has finished booting without running cloud-init. On such a host, waiting for
/// cloud-init would never end.
const NEVER_RAN: &str = "cloud-init status 2>&1 | grep -Eq 'not (run|started)' \
    && systemctl is-system-running | grep -Eqx 'running|degraded'";

/// Waits until cloud-init has finished. Returns at once if the host does not have cloud-init.
pub fn wait(shell: &Shell, session: &Session<'_>) -> Result<(), DriverError> {
    // Login scripts may print before the command.
    if !shell.root("command -v cloud-init || true")?.ends_with("cloud-init") {
        return Ok(());
    }
    session.observer.notice(Event::Step("waiting for cloud-init".into()));
    let start = Instant::now();
    let limit = LIMIT.max(session.ready_limit);
    let mut timeout = WAIT;
    while start.elapsed() < limit {
        session.cancel.check()?;
        match poll(|command| shell.root(command), timeout)? {
            Status::Done => return Ok(()),
            Status::Pending { next_timeout } => timeout = next_timeout,
            Status::Failed => {
                let text = "cloud-init failed; see /var/log/cloud-init-output.log on the host";
                session.observer.notice(Event::Warning(text.into()));
                return Ok(());
            }
        }
    }
    let log = shell.root("tail -n 12 /var/log/cloud-init-output.log").unwrap_or_default();
    Err(DriverError::new(
        ErrorKind::TimedOut,
        format!("cloud-init did not finish within {} s", limit.as_secs()),
    )
    .evidence(log.lines().map(str::to_owned).collect())
    .hint("raise `--timeout`; user data must not wait for the engine, which is installed after it"))
}

#[derive(Debug, PartialEq, Eq)]
enum Status {
    /// cloud-init has finished, or will never run.
    Done,
    Failed,
    Pending {
        next_timeout: Duration,
    },
}

/// Waits up to `timeout` for cloud-init to finish. `run` executes a command on the host.
fn poll(run: impl Fn(&str) -> Result<String, DriverError>, timeout: Duration) -> Result<Status, DriverError> {
    let output =
        run(&format!("timeout {} cloud-init status --wait >/dev/null 2>&1; echo $?", timeout.as_secs()))?;
    match output.lines().last().unwrap_or_default() {
        // Exit code 2 means that cloud-init has finished with warnings.
        "0" | "2" => Ok(Status::Done),
        // The exit codes of `timeout` in coreutils and in BusyBox.
        "124" | "143" => {
            let start = Instant::now();
            if run(NEVER_RAN).is_ok() {
                return Ok(Status::Done);
            }
            // On a slow host, merely starting `cloud-init status` takes longer than `WAIT`.
            Ok(Status::Pending { next_timeout: WAIT + start.elapsed() })
        }
        _ => Ok(Status::Failed),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Polls a fake host whose `cloud-init` command is this script, and whose systemd reports this state.
    fn poll_host(cloud_init: &str, system: &str, timeout: Duration) -> Status {
        let bin = tempfile::tempdir().unwrap();
        for (name, script) in [("cloud-init", cloud_init), ("systemctl", &format!("echo {system}"))] {
            let program = bin.path().join(name);
            std::fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(program, PermissionsExt::from_mode(0o755)).unwrap();
        }
        let run = |command: &str| {
            let script = format!("PATH=$0:$PATH; {command}");
            let output = Command::new("sh").args(["-c", &script]).arg(bin.path()).output().unwrap();
            let stdout = String::from_utf8(output.stdout).unwrap();
            if output.status.success() { Ok(stdout) } else { Err(DriverError::failed(command)) }
        };
        poll(run, timeout).unwrap()
    }

    #[test]
    fn the_next_wait_allows_for_a_slow_start_of_the_command() {
        let status = poll_host("sleep 3; echo status: done", "running", SECOND);
        let Status::Pending { next_timeout } = status else { panic!("{status:?}") };
        assert!(next_timeout >= WAIT + 3 * SECOND, "{next_timeout:?}");
    }

    #[test]
    fn warnings_are_not_a_failure() {
        let statuses = ["exit 0", "exit 1", "exit 2"].map(|script| poll_host(script, "running", LIMIT));
        assert_eq!(statuses, [Status::Done, Status::Failed, Status::Done]);
    }

    #[test]
    fn one_that_has_not_started_is_waited_for_only_during_the_boot() {
        let script = r#"[ "$2" != --wait ] || exec sleep 60; echo status: not started"#;
        assert!(matches!(poll_host(script, "starting", SECOND), Status::Pending { .. }));
        assert_eq!(poll_host(script, "running", SECOND), Status::Done);
    }
}
