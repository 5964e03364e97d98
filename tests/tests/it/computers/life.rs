//! Tests the life cycle of a computer whose disks hold data: rejected requests, an installation interrupted at each
//! stage, power control and reinstallation.

use std::fs::File;
use std::io::Write as _;

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Computer, Lan};
use system_tests::{Console, Workstation, eventually};

use super::{TIMEOUT, begin, begin_on_terminal, create_with_vm_image, head, motd, refused, run, step};

const DATA: &[u8] = b"holiday pictures";

/// A script that simulates the network card of a powered-off computer. It prints the first datagram that arrives on the
/// Wake-on-LAN port.
const CARD: &str = "import socket
card = socket.socket(type=socket.SOCK_DGRAM)
card.bind(('', 9))
print('listening')
print(card.recv(999).hex())";

#[test]
fn an_interrupted_installation_is_finished_and_the_machine_lives_its_life() -> Result<()> {
    let lan = Lan::new()?;
    let here = &Workstation::new()?;
    let computer = &mut lan.computer(Boot::Bios)?.disks(&[8, 4])?;
    for index in 0..2 {
        File::options().write(true).open(computer.disk(index))?.write_all(DATA)?;
    }
    let create = format!(
        "{} --ignition {} --engine-label room=attic a",
        create_with_vm_image()?,
        motd(here, "first")?
    );
    // A later attempt corrects the label.
    step("picking", || pick(here, computer, &create.replace("attic", "cellar")))?;
    let create = format!("{create} --metal-disk vda");
    step("consent", || {
        refused(here, &create, "/dev/vda is not empty")?;
        let mut command = begin_on_terminal(here, &create)?;
        command.expect("(y/n)")?;
        command.answer("\x03", "the same command continues")?;
        ensure!(head(computer)?.starts_with(DATA));
        let mut command = begin_on_terminal(here, &create)?;
        command.expect("(y/n)")?;
        command.answer("y\n", "installing on /dev/vda")?;
        command.answer("\x03", "the same command continues")
    })?;
    step("kill -9", || {
        let create = format!("{create} --metal-erase");
        for line in ["installing on", "to boot from its disk", "keys and certificates"] {
            begin(here, &create)?.expect(line)?;
        }
        run(here, &create)?;
        ensure!(run(here, "ssh a sudo head -c 16 /dev/vdb")?.as_bytes() == DATA);
        Ok(())
    })?;
    step("power", || power(&lan, here, computer))?;
    step("reset", || {
        reinstall(here, &format!("--ignition {}", motd(here, "second")?), "to boot from its disk")
    })?;
    let by_network = create_with_vm_image()?.replace("create -d metal", "");
    step("new installation", || reinstall(here, &by_network, "installing on /dev/vda"))?;
    step("kill", || {
        run(here, "kill a")?;
        eventually("it is off", TIMEOUT, || !computer.is_on())?;
        refused(here, "rm -y --erase a", "the machine must run")
    })
}

fn pick(here: &Workstation, computer: &mut Computer, create: &str) -> Result<()> {
    refused(here, create, "there is no terminal")?;
    let mut command = begin_on_terminal(here, create)?;
    command.expect("Enter its number")?;
    computer.power_on()?;
    command.expect(&format!("1  {}  requests a network boot", computer.mac()))?;
    command.answer("2\n", "not in the list")?;
    computer.cut_power();
    command.answer("1\n", "restart it")?;
    computer.power_on()?;
    command.expect("all 2 disks hold data")
}

fn power(lan: &Lan, here: &Workstation, computer: &mut Computer) -> Result<()> {
    let boot = || run(here, "ssh a cat /proc/sys/kernel/random/boot_id");
    let before = boot()?;
    run(here, "restart a")?;
    ensure!(boot()? != before);
    run(here, "stop a")?;
    eventually("it is off", TIMEOUT, || !computer.is_on())?;
    ensure!(run(here, "status a")? == "Stopped\n");

    let mut card = Console::of(lan.on_router("python3").args(["-uc", CARD]), TIMEOUT)?;
    card.expect("listening")?;
    let start = begin(here, "start a")?;
    card.expect(&format!("ffffffffffff{}\n", computer.mac().replace(':', "").repeat(16)))?;
    computer.power_on()?;
    start.succeed()
}

/// Reinstalls the computer, killing the first attempt when it prints `line`.
fn reinstall(here: &Workstation, flags: &str, line: &str) -> Result<()> {
    run(here, "ssh a docker volume create old")?;
    refused(here, "reinstall a", "was not reinstalled")?;
    let command = format!("reinstall -y {flags} a");
    begin(here, &command)?.expect(line)?;
    run(here, &command)?;
    ensure!(run(here, "ssh a cat /etc/hostname /etc/motd; docker volume ls -q")? == "a\nsecond\n");
    ensure!(here.docker("a", &["info", "--format", "{{.Labels}}"])?.contains("room=attic"));
    Ok(())
}
