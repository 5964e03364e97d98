//! Connects to a machine's QEMU, verifies its identity, and stops it.

use std::path::Path;
use std::time::{Duration, Instant};

use machine_core::boot::{BootWatch, Phase};
use machine_core::driver::{DriverError, Event, MachineDir, Session};
use scaled_timeout::scaled;
use serde_json::json;

use crate::process::Process;
use crate::qmp::{Qmp, QmpError};
use crate::{files, launch};

/// How long a guest may take to shut down after the power button is pressed.
const POWER_DOWN: Duration = Duration::from_secs(30);
/// The shutdown timeout for a guest that reports that it is stopping. Its units may request up to 30 minutes.
const ORDERLY_SHUTDOWN: Duration = Duration::from_secs(31 * 60);
/// How long to wait for a reply from a QEMU that will be terminated anyway.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a killed process may take to exit.
const VANISH: Duration = Duration::from_secs(10);

/// Returns the timeout of one command to a QEMU that may be busy.
pub(crate) fn qmp_timeout() -> Duration {
    scaled(Duration::from_secs(5))
}

/// Kills every QEMU that outlived its machine's directory, and returns their number.
pub fn sweep_orphans(dir: &Path) -> usize {
    let orphans = Process::orphans(dir);
    for orphan in &orphans {
        tracing::info!(pid = orphan.pid(), dir = %dir.display(), "ending a QEMU without a directory");
        orphan.kill();
        orphan.wait(scaled(VANISH), &|| false);
    }
    orphans.len()
}

/// Terminates any QEMU that listens in a machine's directory, without needing the machine's record.
pub fn sweep(dir: &Path) -> Result<(), DriverError> {
    match Qmp::connect(dir, files::CONTROL, qmp_timeout()) {
        Ok(Some(mut qmp)) => quit(&mut qmp),
        Ok(None) => Ok(()),
        Err(error) => Err(DriverError::failed("could not end QEMU").source(error)),
    }
}

/// Why a QEMU's identity could not be confirmed.
pub(crate) enum IdentityError {
    Foreign(String),
    Qmp(QmpError),
}

impl From<QmpError> for IdentityError {
    fn from(error: QmpError) -> Self {
        Self::Qmp(error)
    }
}

/// Checks that the connected QEMU belongs to this machine.
pub(crate) fn check_identity(
    qmp: &mut Qmp,
    machine: &MachineDir,
    limit: Duration,
) -> Result<(), IdentityError> {
    let answer = qmp.execute("query-uuid", json!({}), limit)?;
    let uuid = answer["UUID"].as_str().unwrap_or_default();
    if uuid.eq_ignore_ascii_case(&machine.id.to_string()) {
        Ok(())
    } else {
        Err(IdentityError::Foreign(uuid.to_owned()))
    }
}

/// Builds the error for a QEMU process that turns out to belong to another machine.
pub(crate) fn foreign(machine: &MachineDir, uuid: &str) -> DriverError {
    DriverError::failed(format!(
        "the QEMU that listens in {} is another machine: it has UUID {uuid}, not {}",
        machine.dir.display(),
        machine.id
    ))
    .hint("end that QEMU by hand; rmachine does not touch it")
}

/// Connects to the machine's QEMU, if it is running, and verifies its identity.
pub(crate) fn connect(machine: &MachineDir, socket: &str) -> Result<Option<Qmp>, DriverError> {
    connect_within(machine, socket, qmp_timeout())
}

/// Connects to QEMU's control socket, or returns `None` if the machine is not running. If an interrupted command
/// started QEMU but never started its guest, terminates that QEMU and returns `None`.
pub(crate) fn connect_if_launched(machine: &MachineDir) -> Result<Option<Qmp>, DriverError> {
    launch::kill_initialising(machine)?;
    let Some(mut qmp) = connect(machine, files::CONTROL)? else { return Ok(None) };
    match qmp.execute("query-status", json!({}), qmp_timeout()) {
        Ok(status) if status["status"] == launch::PRELAUNCH => {
            drop(qmp);
            end(machine)?;
            Ok(None)
        }
        Ok(_) => Ok(Some(qmp)),
        Err(QmpError::Closed) => Ok(None),
        Err(error) => Err(DriverError::failed("could not query QEMU").source(error)),
    }
}

fn connect_within(machine: &MachineDir, socket: &str, limit: Duration) -> Result<Option<Qmp>, DriverError> {
    let silent = |error: QmpError| {
        DriverError::failed(format!("QEMU of machine `{}` does not answer", machine.name))
            .source(error)
            .hint(format!("end it with `rmachine kill {}`", machine.name))
    };
    let Some(mut qmp) = Qmp::connect(&machine.dir, socket, limit).map_err(silent)? else { return Ok(None) };
    match check_identity(&mut qmp, machine, limit) {
        Ok(()) => Ok(Some(qmp)),
        Err(IdentityError::Foreign(uuid)) => Err(foreign(machine, &uuid)),
        Err(IdentityError::Qmp(QmpError::Closed)) => Ok(None),
        Err(IdentityError::Qmp(error)) => Err(silent(error)),
    }
}

/// Presses the power button until the machine shuts down, and returns whether it did. With `is_key`, presses a
/// keyboard's power key instead.
pub(crate) fn power_down(qmp: &mut Qmp, session: &Session<'_>, is_key: bool) -> Result<bool, DriverError> {
    let (press, arguments) = if is_key {
        ("send-key", json!({ "keys": [{ "type": "qcode", "data": "power" }] }))
    } else {
        ("system_powerdown", json!({}))
    };
    let failed = |error: QmpError| DriverError::failed("the power button did not work").source(error);
    let start = Instant::now();
    let mut pressed: Option<Instant> = None;
    // Resume the machine first, because a paused machine would not notice the power button.
    match qmp.execute("cont", json!({}), qmp_timeout()) {
        Ok(_) | Err(QmpError::Refused { .. }) => {}
        Err(error) => return Err(failed(error)),
    }
    let mut limit = scaled(POWER_DOWN);
    while start.elapsed() < limit {
        session.cancel.check()?;
        // Early in its boot a machine does not listen to the button yet: press again.
        if pressed.is_none_or(|at| at.elapsed() > Duration::from_secs(2)) {
            if crate::pause::has_no_space(qmp) {
                break;
            }
            match qmp.execute(press, arguments.clone(), qmp_timeout()) {
                Ok(_) => pressed = Some(Instant::now()),
                Err(QmpError::Closed) => return Ok(true),
                Err(error) => return Err(failed(error)),
            }
        }
        match qmp.event(Duration::from_millis(50)) {
            Ok(_) => {}
            Err(QmpError::Closed) => return Ok(true),
            Err(error) => return Err(failed(error)),
        }
        if limit == scaled(POWER_DOWN) && start.elapsed() >= limit && is_stopping(session.place) {
            let step =
                "its units are still stopping; to turn it off now, press Ctrl-C and use `rmachine kill`";
            session.observer.notice(Event::Step(step.into()));
            limit = ORDERLY_SHUTDOWN;
        }
    }
    Ok(false)
}

fn is_stopping(machine: &MachineDir) -> bool {
    let mut watch = BootWatch::default();
    watch.feed(&std::fs::read(machine.dir.join(files::REPORT)).unwrap_or_default());
    matches!(watch.phase(), Phase::Stopping(_))
}

/// Powers the machine off by asking QEMU to quit. If QEMU does not respond, verifies the process and sends it a signal.
pub(crate) fn end(machine: &MachineDir) -> Result<(), DriverError> {
    launch::kill_initialising(machine)?;
    let process = Process::find(&machine.dir, machine.id);
    // If QEMU's pid is known, wait only briefly for a response, because the process can be killed instead.
    let limit = if process.is_some() { UNRESPONSIVE_TIMEOUT } else { qmp_timeout() };
    match connect_within(machine, files::CONTROL, limit) {
        Ok(Some(mut qmp)) => {
            if let Err(error) = quit(&mut qmp) {
                tracing::debug!(%error, "QEMU did not quit");
            }
        }
        Ok(None) => {}
        Err(error) if process.is_none() => return Err(error),
        Err(error) => tracing::debug!(%error, "QEMU does not respond"),
    }
    let Some(process) = process else { return Ok(()) };
    if process.wait(Duration::from_secs(1), &|| false) {
        return Ok(());
    }
    process.kill();
    if process.wait(scaled(VANISH), &|| false) {
        Ok(())
    } else {
        Err(DriverError::failed(format!(
            "QEMU of machine `{}`, process {}, does not end",
            machine.name,
            process.pid()
        )))
    }
}

/// Waits for a QEMU that has closed its sockets to exit. Until it exits, it holds the lock on the pid file that the
/// next QEMU needs.
pub(crate) fn wait_for_exit(machine: &MachineDir) -> Result<(), DriverError> {
    match Process::find(&machine.dir, machine.id) {
        Some(process) if !process.wait(scaled(VANISH), &|| false) => {
            let name = &machine.name;
            Err(DriverError::failed(format!("QEMU of machine `{name}` still runs, but does not answer"))
                .hint(format!("end it with `rmachine kill {name}`")))
        }
        _ => Ok(()),
    }
}

fn quit(qmp: &mut Qmp) -> Result<(), DriverError> {
    match qmp.execute("quit", json!({}), qmp_timeout()) {
        Ok(_) | Err(QmpError::Closed) => {}
        Err(error) => return Err(DriverError::failed("QEMU did not quit").source(error)),
    }
    let deadline = Instant::now() + qmp_timeout();
    while Instant::now() < deadline {
        if let Err(QmpError::Closed) = qmp.event(Duration::from_millis(50)) {
            return Ok(());
        }
    }
    Err(DriverError::failed("QEMU did not quit"))
}
