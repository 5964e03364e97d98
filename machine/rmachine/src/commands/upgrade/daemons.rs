//! Upgrades a host that runs its own operating system by installing this rmachine's daemons for its architecture. The
//! host is not rebooted.

use std::path::{Path, PathBuf};

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_provision::{has_daemons, host_arch, hostbox_for, installed_daemons};
use sha2::{Digest as _, Sha256};

use super::job::{Job, Outcome};

/// Returns the path of the hostbox to install for the host's architecture. Returns `None` unless the machine runs our
/// daemons on its own operating system.
pub(super) fn program_for(context: &Context, machine: &Machine) -> Result<Option<PathBuf>, Failure> {
    if machine_provision::runs_our_image(&machine.place) {
        return Ok(None);
    }
    let login = machine.driver.has_own_ssh().then(|| shell(machine)).and_then(Result::ok);
    let Some(login) = login.filter(has_daemons) else { return Ok(None) };
    let arch = host_arch(&login, None)?.unwrap_or_else(|| machine.driver.arch());
    let within = format!("machine `{}` cannot be upgraded", machine.record.name);
    hostbox_for(crate::image::from_source::hostbox(context).as_deref(), arch)
        .map(Some)
        .map_err(|error| Failure::from(error).within(&within))
}

/// Returns a program's digest, in the form of [`installed_daemons`].
pub(super) fn digest(program: &Path) -> Result<String, Failure> {
    Ok(hex::encode(Sha256::digest(machine_store::read(program)?)))
}

/// Returns whether the host has this program, and has finished the upgrade to it.
pub(super) fn is_installed(machine: &Machine, program: &Path) -> Result<bool, Failure> {
    let (installed, is_unfinished) = installed_daemons(&shell(machine)?)?;
    Ok(!is_unfinished && installed == digest(program)?)
}

pub(super) fn install(job: &mut Job<'_>, program: &Path) -> Result<Outcome, Failure> {
    let login = shell(&job.machine)?;
    let timeout = job.timeout();
    let installed = job.machine.drive(job.context, &job.printer, timeout, |driver, session| {
        let is_new = machine_provision::upgrade(&login, program, session)?;
        driver.wait_ready(session)?;
        job.printer.step(if is_new { "runs the new daemons" } else { "has these daemons already" });
        Ok(())
    });
    let Err(failure) = installed else { return Ok(Outcome::Installed) };
    let new = digest(program)?;
    let has_old = installed_daemons(&login).is_ok_and(|(installed, _)| installed != new);
    let works = has_old
        && job
            .machine
            .drive(job.context, &job.printer, timeout, |driver, session| driver.wait_ready(session))
            .is_ok();
    if works { Ok(Outcome::RolledBack(failure)) } else { Err(failure) }
}
