//! A cluster outlives the workstation that created it.

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Computer, Lan};
use system_tests::{Release, Workstation, eventually, ran, stock_client};

use super::{TIMEOUT, begin, create_with_vm_image, run, step};
use crate::updates::variant_of;

#[test]
fn a_second_workstation_replaces_a_machine_upgrades_and_restores() -> Result<()> {
    let lan = Lan::new()?;
    let first = Workstation::new()?;
    let second = &Workstation::new()?;
    let manager = install(&lan, &first, "a")?;
    let mut worker = install(&lan, &first, "--managers 0 b")?;
    step("login", || {
        let token = run(&first, "cluster user add home ops --role admin")?;
        run(second, &format!("cluster login {}", token.trim())).map(drop)
    })?;
    let stolen_key = second.store().join("stolen");
    std::fs::copy(first.machine_dir("a").join("id_ed25519"), &stolen_key)?;
    for directory in ["certs", "clusters", "machines"] {
        std::fs::remove_dir_all(first.store().join(directory))?;
    }
    let healthy = || eventually("it is healthy", TIMEOUT, || run(second, "status --cluster home").map(drop));
    let backup = second.store().join("home.db").display().to_string();
    step("backup", || {
        run(second, "kvctl put key then")?;
        run(second, &format!("cluster backup home {backup}"))?;
        run(second, "kvctl put key now").map(drop)
    })?;

    worker.cut_power();
    step("removal", || run(second, "rm -y b").map(drop))?;
    let _successor = install(&lan, second, "--managers 0 c")?;
    let next = variant_of(&Release::find()?, second, "9.0.0", "story.next")?;
    step("upgrade", || {
        run(second, &format!("upgrade -f --image {next} a c"))?;
        for name in ["a", "c"] {
            ensure!(run(second, &format!("ssh {name} cat /proc/cmdline"))?.contains("story.next"));
        }
        healthy()
    })?;
    step("restore", || {
        run(second, &format!("cluster restore -f home {backup}"))?;
        ensure!(run(second, "kvctl get key --print-value-only")? == "then\n");
        healthy()?;
        ensure!(run(second, "ls -q")? == "a\nc\n");
        Ok(())
    })?;
    let log_in =
        || ran(stock_client("ssh", &stolen_key).arg(format!("root@{}", manager.address())).arg("true"));
    ensure!(log_in()?.code == Some(0));
    step("rotation", || {
        run(second, "cluster rotate -f home")?;
        ensure!(log_in()?.code == Some(255), "the first workstation's key still works");
        healthy()
    })
}

pub(super) fn install(lan: &Lan, here: &Workstation, words: &str) -> Result<Computer> {
    let mut computer = lan.computer(Boot::Bios)?;
    let mut command = begin(
        here,
        &format!("{} --metal-mac {} --cluster home {words}", create_with_vm_image()?, computer.mac()),
    )?;
    command.expect("to boot from the network")?;
    computer.power_on()?;
    command.succeed()?;
    Ok(computer)
}
