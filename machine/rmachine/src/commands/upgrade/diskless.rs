//! Upgrades a computer that loads our image from the network at each boot, by restarting it.

use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;

use super::Upgrade;
use super::job::{Job, Outcome};

/// Returns whether the machine loads its image from the network. For such a machine `--image` is an error, since the
/// boot server chooses the image.
pub(super) fn applies(machine: &Machine, args: &Upgrade) -> Result<bool, Failure> {
    if !is_diskless(machine)? {
        return Ok(false);
    }
    if !args.image.is_empty() {
        let name = &machine.record.name;
        return Err(Failure::new(format!(
            "`{name}` has no boot disk, and runs the image that its boot server offers"
        ))
        .hint(format!("start `rmachine pxe serve` with that `--image`, then run `rmachine upgrade {name}`"))
        .code(Failure::MISUSED));
    }
    Ok(true)
}

pub(super) fn is_diskless(machine: &Machine) -> Result<bool, Failure> {
    if !machine_provision::runs_our_image(&machine.place) {
        return Ok(false);
    }
    let arguments = shell(machine)?.run("cat /proc/cmdline")?;
    Ok(!arguments.split(' ').any(|argument| argument.starts_with("rmachine.slot=")))
}

pub(super) fn restart(job: &mut Job<'_>) -> Result<Outcome, Failure> {
    let timeout = job.timeout();
    let before = version(&job.machine)?;
    job.printer.step("restarting into the image that its boot server offers");
    job.machine.drive(job.context, &job.printer, timeout, |driver, session| {
        driver.restart(session)?;
        driver.wait_ready(session)
    })?;
    let after = version(&job.machine)?;
    let remark = if after == before { ", as before" } else { "" };
    job.printer.step(&format!("runs version {after}{remark}"));
    Ok(Outcome::Installed)
}

fn version(machine: &Machine) -> Result<String, Failure> {
    Ok(shell(machine)?.run(". /etc/os-release && echo $VERSION_ID")?)
}
