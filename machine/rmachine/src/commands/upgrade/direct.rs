//! Upgrades a machine that gets its kernel from its driver. rmachine performs the steps that the updater performs on a
//! machine with a boot disk.

use std::time::Duration;

use hostos_api::update::{PRE_REBOOT, Rejection, STEADY_STATE};
use machine_control::failure::Failure;
use machine_types::State;

use super::coordinator::Coordinator;
use super::{Job, STATE_TIMEOUT};

/// The time allowed from the start of a machine's engine until its fleetd answers.
const FLEET_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn upgrade(job: &mut Job<'_>) -> Result<(), Failure> {
    let old = job.machine.driver.image().unwrap_or_default();
    let new = &job.image.id;
    let cluster = if job.takes_lock { job.machine.record.host_options.cluster.as_ref() } else { None };
    let coordinator = Coordinator::of(job.context, cluster)?;
    if old == *new {
        job.printer.step(&format!("has image {new} already"));
        job.ensure_running()?;
        return coordinator.newest(job, FLEET_TIMEOUT).wait_for(job, STEADY_STATE);
    }
    coordinator.admit(job)?;
    if let Err(failure) = coordinator.newest(job, Duration::ZERO).wait_for(job, PRE_REBOOT) {
        coordinator.abandon(job);
        return Err(failure);
    }
    job.printer.step(&format!("changing from image {old} to {new}"));
    let Err(failure) = switch(job, new) else {
        job.printer.step(&format!("runs image {new}"));
        return coordinator.newest(job, FLEET_TIMEOUT).wait_for(job, STEADY_STATE);
    };
    let name = job.machine.record.name.to_string();
    let reason = failure.message;
    job.printer.step(&format!("failed: {reason}"));
    job.printer.step(&format!("changing back to image {old}"));
    // If this fails, the machine keeps the restart lock, which keeps all other machines from upgrading.
    switch(job, &old).map_err(|worse| {
        worse
            .within(&format!("machine `{name}` gets ready neither with the new image nor with the old one"))
            .hint(format!("see `rmachine logs {name}`"))
    })?;
    let failure = Failure::new(format!("machine `{name}` runs its old image {old} again: {reason}"));
    coordinator.reject(&Rejection { release: job.release.clone(), machine: name, reason })?;
    coordinator.wait_for(job, STEADY_STATE)?;
    Err(failure)
}

fn switch(job: &mut Job<'_>, image: &str) -> Result<(), Failure> {
    let timeout = job.timeout();
    if job.machine.state(STATE_TIMEOUT)? != State::Stopped {
        job.machine.drive(job.context, &job.printer, timeout, |driver, session| driver.stop(session))?;
    }
    job.set_image(image)?;
    job.ensure_running()
}
