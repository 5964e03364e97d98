//! Upgrades a computer that loads our image from the network at each boot, by restarting it.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh::shell;

use super::Upgrade;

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

pub(super) fn upgrade(context: &Context, machine: &mut Machine, timeout: Duration) -> Result<(), Failure> {
    let printer = Printer::new(&machine.record.name);
    let before = version(machine)?;
    printer.step("restarting into the image that its boot server offers");
    machine.drive(context, &printer, timeout, |driver, session| {
        driver.restart(session)?;
        driver.wait_ready(session)
    })?;
    let after = version(machine)?;
    let remark = if after == before { ", as before" } else { "" };
    printer.step(&format!("runs version {after}{remark}"));
    Ok(())
}

fn version(machine: &Machine) -> Result<String, Failure> {
    Ok(shell(machine)?.run(". /etc/os-release && echo $VERSION_ID")?)
}
