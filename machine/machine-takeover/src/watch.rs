//! Waits until the server answers and needs the workstation to act. The answer may come from the old system, the
//! installer or the installed system.

use std::error::Error;
use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, ErrorKind, Session};
use machine_provision::Shell;
use machine_ssh::SshError;
use takeover_core::Stage;

use crate::record::Record;
use crate::{Request, install, last_line};

const INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait, as a multiple of the session's `ready_limit`. The wait must cover a shutdown, the installer's
/// deadline, and the firmware's next boot.
const TIMEOUTS: u32 = 5;

/// The system that the server is currently running.
pub(crate) enum Running {
    /// The old system, after a restart.
    Old,
    /// The old system, which has not restarted since kexec was requested. Holds the output of the kexec command.
    NeverJumped(Vec<String>),
    /// Our installer, which is neither writing nor about to restart.
    Installer(Box<Shell>),
    /// Our system, booted from the disk.
    Installed,
}

pub(crate) fn wait(
    record: &Record,
    request: &dyn Request,
    session: &Session<'_>,
) -> Result<Running, DriverError> {
    let start = Instant::now();
    let limit = session.ready_limit.saturating_mul(TIMEOUTS);
    loop {
        std::thread::sleep(INTERVAL);
        session.cancel.check()?;
        let may_jump = start.elapsed() < session.ready_limit;
        match observe(record, may_jump, request, session) {
            Ok(running) => return Ok(running),
            Err(error) if start.elapsed() >= limit => {
                let message = format!("the server did not come back within {} s", limit.as_secs());
                return Err(DriverError::new(ErrorKind::TimedOut, message)
                    .source(error)
                    .hint("look at its console"));
            }
            Err(_) => {}
        }
    }
}

pub(crate) fn boot_id(shell: &Shell) -> Result<String, DriverError> {
    last_line(shell, "cat /proc/sys/kernel/random/boot_id")
}

/// Determines which system the server runs. The caller retries after an error.
fn observe(
    record: &Record,
    may_jump: bool,
    request: &dyn Request,
    session: &Session<'_>,
) -> Result<Running, DriverError> {
    let (address, user) = request.endpoint();
    let host_key = record.host_key()?;
    let connect = |user| Shell::connect_with_key(session.place, address, user, host_key.clone());
    let shell = match connect(user) {
        Err(error)
            if matches!(
                Error::source(&error).and_then(|it| it.downcast_ref()),
                Some(SshError::HostKey(_))
            ) =>
        {
            let old = Shell::connect(session.place, address, user)?;
            if boot_id(&old)? != record.old_boot {
                return Ok(Running::Old);
            }
            if may_jump {
                return Err(DriverError::failed("the old system still runs"));
            }
            let log = old.root(&format!("tail {} || true", crate::jump::LOG))?;
            return Ok(Running::NeverJumped(log.lines().map(str::to_owned).collect()));
        }
        result => result?,
    };
    if !install_api::is_installer(&shell.run("cat /proc/cmdline")?) {
        return Ok(Running::Installed);
    }
    // The installer has no `sudo`.
    let shell = if user == "root" { shell } else { connect("root")? };
    if record.stage >= Stage::Written || install::is_under_way(&shell)? {
        return Err(DriverError::failed("the installer still runs"));
    }
    Ok(Running::Installer(Box::new(shell)))
}
