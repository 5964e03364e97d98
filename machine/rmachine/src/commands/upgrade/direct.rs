//! Upgrades a machine that gets its kernel from its driver. rmachine performs the steps that the updater performs on a
//! machine with a boot disk.

use hostos_api::update::Rejection;
use machine_control::failure::Failure;
use machine_types::State;

use super::job::{Job, Outcome, STATE_TIMEOUT, Target};

/// Returns whether the machine has another image. Fails if the cluster has rejected the new release after a failed
/// update; with `--retry`, lifts the rejection instead.
pub(super) fn prepare(job: &Job<'_>, target: &Target) -> Result<bool, Failure> {
    if job.machine.driver.image().as_ref() == Some(&target.image.id) {
        return Ok(false);
    }
    match job.lock.rejection_of(job.context, &job.printer, job.timeout(), &target.release)? {
        Some(_) if job.args.retry => job.lock.allow(&target.release)?,
        Some(rejection) => return Err(Failure::new(rejection.to_string()).hint("try it again with --retry")),
        None => {}
    }
    Ok(true)
}

pub(super) fn install(job: &mut Job<'_>, target: &Target) -> Result<Outcome, Failure> {
    let old = job.machine.driver.image().unwrap_or_default();
    let new = &target.image.id;
    if old == *new {
        job.printer.step(&format!("has image {new} already"));
        return job.ensure_running().map(|()| Outcome::Installed);
    }
    job.printer.step(&format!("changing from image {old} to {new}"));
    let Err(failure) = switch(job, new) else {
        job.printer.step(&format!("runs image {new}"));
        return Ok(Outcome::Installed);
    };
    let name = job.machine.record.name.to_string();
    let reason = failure.message;
    job.printer.step(&format!("failed: {reason}"));
    job.printer.step(&format!("changing back to image {old}"));
    switch(job, &old).map_err(|worse| {
        worse
            .within(&format!("machine `{name}` gets ready neither with the new image nor with the old one"))
            .hint(format!("see `rmachine logs {name}`"))
    })?;
    let failure = Failure::new(format!("machine `{name}` runs its old image {old} again: {reason}"));
    job.lock.reject(&Rejection { release: target.release.clone(), machine: name, reason })?;
    Ok(Outcome::RolledBack(failure))
}

fn switch(job: &mut Job<'_>, image: &str) -> Result<(), Failure> {
    let timeout = job.timeout();
    if job.machine.state(STATE_TIMEOUT)? != State::Stopped {
        job.machine.drive(job.context, &job.printer, timeout, |driver, session| driver.stop(session))?;
    }
    job.set_image(image)?;
    job.ensure_running()
}
