//! Runs the commands of docs/guides/metal.md on three computers that share a UUID and have different firmware.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use system_tests::lan::{Boot, Computer, Lan};
use system_tests::{Cluster, Release, Workstation, eventually, ran, stock_client};

use super::{TIMEOUT, begin, begin_on_terminal, run, step};
use crate::manual::markdown;
use crate::updates::variant_of;

pub(crate) const GUIDE: &str = "docs/guides/metal.md";
/// The arguments of the guide's `rmachine` commands. A test in `manual` compares them with the guide in CI.
pub(crate) const COMMANDS: [&str; 7] = [
    "create -d metal --metal-interface eth0 --cluster home \
     --metal-mac 52:54:00:77:00:01,52:54:00:77:00:02,52:54:00:77:00:03 a b c",
    "status --cluster home",
    "image installer installer.iso",
    "upgrade --image ./next a b c",
    "reinstall a",
    "rm -y c",
    "create -d metal --cluster home c",
];
const NAMES: [&str; 3] = ["a", "b", "c"];

#[test]
fn three_empty_computers_become_a_cluster_that_outlives_its_parts() -> Result<()> {
    let lan = Lan::new()?;
    let cluster = Cluster { here: Workstation::new()?, name: "home" };
    let here = &cluster.here;
    let mut computers =
        [lan.computer(Boot::Bios)?, lan.computer(Boot::Uefi)?, lan.computer(Boot::SecureBoot)?];
    step("create", || {
        let macs = computers.each_ref().map(Computer::mac).join(",");
        let line = format!("create -d metal --metal-interface eth0 --cluster home --metal-mac {macs} a b c");
        let mut create = begin(here, typed(&line))?;
        create.expect("(c)")?;
        power_on(&mut computers)?;
        create.succeed()?;
        ensure!(run(here, "ssh c sudo hostos hardware")?.contains("with Secure Boot"));
        has_three_managers(here)
    })?;
    let unit = cluster.unit_file("hello.service", "[Service]\nExecStart=/bin/sleep 1d\n")?;
    step("a unit", || cluster.fleetctl(&["start", &unit]).map(drop))?;

    // Without a boot server, OVMF spins for over three minutes before it tries the disk. The computer with SeaBIOS
    // keeps its boot order.
    computers[1..].iter_mut().for_each(Computer::put_disk_first);
    lan.connect_workstation(false)?;
    step("power cut", || {
        computers.iter_mut().for_each(Computer::cut_power);
        power_on(&mut computers)?;
        for (name, computer) in NAMES.iter().zip(&computers) {
            let write = || from_router(&lan, here, name, computer, "etcdctl put after power-cut").map(drop);
            eventually("the store takes writes", TIMEOUT, write)?;
        }
        Ok(())
    })?;
    step("a dead machine", || {
        let first = holder(&lan, here, &mut computers)?;
        computers[first].cut_power();
        holder(&lan, here, &mut computers).map(drop)
    })?;
    lan.connect_workstation(true)?;
    power_on(&mut computers)?;
    step("its return", || has_three_managers(here))?;

    std::fs::rename(variant_of(&Release::metal()?, here, "9.0.0", "story.next")?, here.store().join("next"))?;
    step("upgrade", || {
        run(here, typed("upgrade --image ./next a b c"))?;
        for name in NAMES {
            ensure!(run(here, &format!("ssh {name} cat /proc/cmdline"))?.contains("story.next"));
        }
        has_three_managers(here)
    })?;

    computers[2].cut_power();
    computers[2] = lan.computer(Boot::Uefi)?.disk_first().iso(&here.store().join("installer.iso"));
    step("a medium", || run(here, typed("image installer installer.iso")).map(drop))?;
    step("removal", || run(here, typed("rm -y c")).map(drop))?;
    step("replacement", || {
        power_on(&mut computers)?;
        let mut create = begin_on_terminal(here, typed("create -d metal --cluster home c"))?;
        create.expect(&format!("1  {}  installer", computers[2].mac()))?;
        computers[2].wait_for("SHA256:", TIMEOUT)?;
        let console = computers[2].console();
        create
            .expect(console.split_whitespace().find(|word| word.starts_with("SHA256:")).context("no key")?)?;
        create.answer("1\n", "installing on")?;
        create.succeed()?;
        has_three_managers(here)
    })?;
    step("reinstallation", || {
        let mut reinstall = begin(here, typed("reinstall a"))?;
        reinstall.answer("y\n", "erasing its data")?;
        reinstall.succeed()?;
        has_three_managers(here)?;
        ensure!(run(here, "ssh a sudo etcdctl get after")?.contains("power-cut"));
        Ok(())
    })
}

/// Asserts that the guide shows this command, and returns the command.
fn typed(line: &str) -> &str {
    assert!(COMMANDS.contains(&line), "the guide lacks `{line}`");
    line
}

fn power_on(computers: &mut [Computer]) -> Result<()> {
    computers.iter_mut().try_for_each(|computer| if computer.is_on() { Ok(()) } else { computer.power_on() })
}

fn has_three_managers(here: &Workstation) -> Result<()> {
    let blocks = markdown::read(GUIDE)?;
    let block = blocks.iter().find(|block| block.script.starts_with("rmachine status"));
    let shown = &block.context("the guide has no `status`")?.shown;
    eventually("three managers are healthy", TIMEOUT, || {
        let status = run(here, typed("status --cluster home"))?;
        ensure!(markdown::missing_line(shown, &status).is_none(), "{status}");
        let list: Value = serde_json::from_str(&run(here, "kvctl member list -w json")?)?;
        let members = list["members"].as_array().context("no members")?;
        ensure!(members.len() == 3 && members.iter().all(|member| member["isLearner"] != true), "{list}");
        ensure!(run(here, "fleetctl list-machines --no-legend")?.lines().count() == 3);
        eprint!("{status}");
        Ok(())
    })
}

/// Waits until `hello.service` is active on one of the computers that are switched on, and returns that computer's
/// index.
fn holder(lan: &Lan, here: &Workstation, computers: &mut [Computer]) -> Result<usize> {
    let mut found = None;
    eventually("the unit runs", TIMEOUT, || {
        found = NAMES.iter().zip(computers.iter_mut()).position(|(name, computer)| {
            computer.is_on()
                && from_router(lan, here, name, computer, "systemctl is-active hello.service").is_ok()
        });
        found.is_some()
    })?;
    found.context("no computer runs it")
}

/// Runs a command as root on a computer. It connects from the router, so it works while the workstation is
/// disconnected.
fn from_router(
    lan: &Lan,
    here: &Workstation,
    name: &str,
    computer: &Computer,
    command: &str,
) -> Result<String> {
    let client = stock_client("ssh", &here.machine_dir(name).join("id_ed25519"));
    let mut ssh = lan.on_router("ssh");
    ran(ssh.args(client.get_args()).arg(format!("root@{}", computer.address())).arg(command))?
        .stdout_if_ok(command)
}
