//! Waits for cloud-init. A host admits logins long before the user's scripts have run, and those may mount the engine's
//! disk, add a CA or reboot.

use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, ErrorKind, Event, Session};

use crate::Shell;

/// A longer `--timeout` replaces it.
const LIMIT: Duration = Duration::from_secs(900);
/// Each command waits briefly, so that Ctrl-C is noticed.
const WAIT: &str = "timeout 5 cloud-init status --wait >/dev/null 2>&1; echo $?";
/// On a host that has booted without running it, cloud-init would wait forever.
const NEVER_RAN: &str = "cloud-init status 2>&1 | grep -Eq 'not (run|started)' \
    && systemctl is-system-running | grep -Eqx 'running|degraded'";

/// Returns when cloud-init has finished, at once if the host has none.
pub(crate) fn wait(shell: &Shell, session: &Session<'_>) -> Result<(), DriverError> {
    if shell.root("command -v cloud-init || true")?.is_empty() {
        return Ok(());
    }
    session.observer.notice(Event::Step("waiting for cloud-init".into()));
    let (start, limit) = (Instant::now(), LIMIT.max(session.ready_limit));
    while start.elapsed() < limit {
        session.cancel.check()?;
        match shell.root(WAIT)?.lines().last().unwrap_or_default() {
            // 2: it has finished with warnings.
            "0" | "2" => return Ok(()),
            // The exit codes of `timeout` in coreutils and in BusyBox.
            "124" | "143" if shell.root(NEVER_RAN).is_err() => {}
            "124" | "143" => return Ok(()),
            _ => {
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
