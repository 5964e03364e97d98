//! Tests the life cycle of a computer with a past: rejected requests, an installation interrupted at each stage, power
//! control and reinstallation. Its disks hold data and a boot loader, and its clock keeps local time. It is installed
//! over a bond, and each config gives it another address.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Computer, Lan};
use system_tests::{Config, Console, Workstation, eventually, ran};

use super::{TIMEOUT, begin, begin_on_terminal, create_with_vm_image, head, motd, refused, run, step};

const DATA: &[u8] = b"holiday pictures";
const KERNEL_ARGUMENTS: &str = "--metal-delete-karg no_timer_check \
    --metal-append-karg bond=bond0:eth0:mode=active-backup --metal-append-karg ip=bond0:dhcp \
    --metal-append-karg vlan=bond0.5:bond0";
/// The address that the first config sets, and that no flag mentions.
const STATIC_ADDRESS: &str = "192.168.77.222";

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
    let local_time =
        ran(Command::new("date").args(["-ud", "2 hours", "+base=%FT%T"]))?.stdout_if_ok("date")?;
    let computer = &mut lan.computer(Boot::Bios)?.disks(&[8, 4])?.with(&["-rtc", local_time.trim()]);
    for index in 0..2 {
        File::options().write(true).open(computer.disk(index))?.write_all(DATA)?;
    }
    File::options().write(true).open(computer.disk(1))?.write_all_at(&[0x55, 0xaa], 510)?;
    let network = format!("[Match]\nName=bond0\n[Network]\nAddress={STATIC_ADDRESS}/24\nVLAN=bond0.5\n");
    let config = Config::default().file("/etc/systemd/network/10-static.network", 0o644, &network);
    let path = here.store().join("first.ign");
    std::fs::write(&path, config.text())?;
    let create = format!(
        "{} {KERNEL_ARGUMENTS} --ignition {} --engine-label room=attic a",
        create_with_vm_image()?,
        path.display()
    );
    // A later attempt corrects the label.
    step("picking", || pick(here, computer, &create.replace("attic", "cellar")))?;
    let create = format!("{create} --metal-disk vda");
    step("consent", || {
        refused(here, &create, "/dev/vda is not empty")?;
        let mut command = begin_on_terminal(here, &create)?;
        command.expect("the BIOS could boot /dev/vdb instead")?;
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
    step("corrections", || check_corrections(here))?;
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

/// Checks the new machine's address, clocks and kernel arguments, and its list of drivers.
fn check_corrections(here: &Workstation) -> Result<()> {
    ensure!(run(here, "ip a")?.trim() == STATIC_ADDRESS);
    check_kernel_arguments(here)?;
    for clock in ["date +%s", "cat /sys/class/rtc/rtc0/since_epoch"] {
        let shown: u64 = run(here, &format!("ssh a {clock}"))?.trim().parse()?;
        ensure!(shown.abs_diff(UNIX_EPOCH.elapsed()?.as_secs()) < 60, "`{clock}` shows {shown}");
    }
    // The port of the search is closed again.
    ensure!(!run(here, "ssh a cat /proc/net/udp")?.contains(&format!(":{:04X} ", install_api::search::PORT)));

    // The `vm` image can boot from every disk that it has a driver for, so pretend that it has fewer.
    let list = install_api::takeover::DRIVERS_IN_ROOT;
    let script = format!(
        "sed s/virtio_blk/x/g {list} >/tmp/list && mount --bind /tmp/list {list} && hostos hardware; \
         hostos install /dev/vdb --wipe 2>&1; umount {list}; head -c 16 /dev/vdb"
    );
    let seen = here.rmachine(&["ssh", "a", &format!("sudo sh -c '{script}'")])?;
    let expected = ["an installed system lacks virtio_blk", "/dev/vdb is unchanged", "holiday pictures"];
    ensure!(expected.iter().all(|text| seen.contains(text)), "{seen}");
    Ok(())
}

fn check_kernel_arguments(here: &Workstation) -> Result<()> {
    let line = run(here, "ssh a cat /proc/cmdline")?;
    ensure!(line.matches(" bond=").count() == 1 && !line.contains("no_timer_check"), "{line}");
    let links = run(here, "ssh a ls /sys/class/net/bond0")?;
    ensure!(links.contains("lower_eth0") && links.contains("upper_bond0.5"), "{links}");
    Ok(())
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
    check_kernel_arguments(here)
}
