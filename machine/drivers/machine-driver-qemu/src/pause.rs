//! Pauses and resumes a machine.

use machine_core::driver::{DriverError, MachineDir};
use serde_json::json;

use crate::control::{connect, connect_if_launched, qmp_timeout};
use crate::files;
use crate::qmp::{Qmp, QmpError};

/// The QEMU states in which a machine is halted and can be resumed.
const STANDING: [&str; 4] = ["paused", "prelaunch", "suspended", "io-error"];

/// Halts a machine.
pub(crate) fn pause(machine: &MachineDir) -> Result<(), DriverError> {
    let mut qmp = connect_if_launched(machine)?.ok_or_else(|| not_running(machine))?;
    execute(&mut qmp, machine, "stop")
}

/// Resumes a machine.
pub(crate) fn resume(machine: &MachineDir) -> Result<(), DriverError> {
    let mut qmp = connect_if_launched(machine)?.ok_or_else(|| not_running(machine))?;
    go_on(&mut qmp, machine)
}

/// Lets the guest run if it has not started yet, is paused, or was halted for lack of disk space.
pub(crate) fn go_on(qmp: &mut Qmp, machine: &MachineDir) -> Result<(), DriverError> {
    let status =
        qmp.execute("query-status", json!({}), qmp_timeout()).map_err(|error| failed(machine, error))?;
    if STANDING.contains(&status["status"].as_str().unwrap_or_default()) {
        execute(qmp, machine, "cont")?;
    }
    Ok(())
}

/// Whether QEMU has halted the machine for lack of disk space. By default QEMU halts only on `ENOSPC`, and passes other
/// disk errors to the guest.
pub(crate) fn waits_for_space(machine: &MachineDir) -> bool {
    let Ok(Some(mut qmp)) = connect(machine, files::QUERY) else { return false };
    has_no_space(&mut qmp)
}

pub(crate) fn has_no_space(qmp: &mut Qmp) -> bool {
    qmp.execute("query-status", json!({}), qmp_timeout()).is_ok_and(|status| status["status"] == "io-error")
}

fn execute(qmp: &mut Qmp, machine: &MachineDir, command: &str) -> Result<(), DriverError> {
    qmp.execute(command, json!({}), qmp_timeout()).map(drop).map_err(|error| failed(machine, error))
}

fn failed(machine: &MachineDir, error: QmpError) -> DriverError {
    DriverError::failed(format!("machine `{}` could not be paused or resumed", machine.name)).source(error)
}

fn not_running(machine: &MachineDir) -> DriverError {
    DriverError::failed(format!("machine `{}` is not running", machine.name))
        .hint(format!("start it with `rmachine start {}`", machine.name))
}
