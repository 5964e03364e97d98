//! Upgrades a host that runs its own operating system by installing this rmachine's daemons for its architecture. The
//! host is not rebooted.

use std::path::{Path, PathBuf};
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh::shell;
use machine_provision::{find_hostbox, has_daemons, host_arch, hostbox_for};

/// Returns the path of the hostbox to install for the host's architecture. Returns `None` unless the machine runs our
/// daemons on its own operating system.
pub(super) fn program_for(machine: &Machine) -> Result<Option<PathBuf>, Failure> {
    if machine_provision::runs_our_image(&machine.place) {
        return Ok(None);
    }
    let login = machine.driver.has_own_ssh().then(|| shell(machine)).and_then(Result::ok);
    let Some(login) = login.filter(has_daemons) else { return Ok(None) };
    let arch = host_arch(&login, None)?.unwrap_or_else(|| machine.driver.arch());
    let within = format!("machine `{}` cannot be upgraded", machine.record.name);
    hostbox_for(find_hostbox().as_deref(), arch)
        .map(Some)
        .map_err(|error| Failure::from(error).within(&within))
}

pub(super) fn upgrade(
    context: &Context,
    machine: &mut Machine,
    program: &Path,
    timeout: Duration,
) -> Result<(), Failure> {
    let login = shell(machine)?;
    let printer = Printer::new(&machine.record.name);
    machine.drive(context, &printer, timeout, |driver, session| {
        let is_new = machine_provision::upgrade(&login, program, session)?;
        driver.wait_ready(session)?;
        printer.step(if is_new { "runs the new daemons" } else { "has these daemons already" });
        Ok(())
    })
}
