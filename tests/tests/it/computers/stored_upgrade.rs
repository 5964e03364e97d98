//! A cluster of computers finishes an upgrade by itself, after the workstation that began it is gone. A second
//! administrator then runs every command of the table in docs/reference/workstations.md.

use anyhow::{Result, ensure};
use system_tests::lan::{Computer, Lan};
use system_tests::{Release, Workstation, eventually, ran};

use super::second_workstation::install;
use super::{TIMEOUT, begin, head, rmachine, run, step};
use crate::updates::variant_of;

#[test]
fn a_second_administrator_sees_an_upgrade_finish_without_its_workstation() -> Result<()> {
    let lan = Lan::new()?;
    let first = &Workstation::new()?;
    let second = &Workstation::new()?;
    // The only manager restarts without the lock, and the worker under it.
    let mut a = install(&lan, first, "a")?;
    let mut b = install(&lan, first, "--managers 0 b")?;
    let mut c = install(&lan, first, "--managers 0 c")?;
    step("login", || {
        let token = run(first, "cluster user add home ops --role admin")?;
        run(second, &format!("cluster login {}", token.trim()))?;
        healthy(second)
    })?;

    let next = variant_of(&Release::find()?, first, "9.0.0", "story.next")?;
    let mut upgrade = begin(first, &format!("upgrade -f --image {next} b a"))?;
    upgrade.expect("has the upgrade")?;
    // Dropping the command kills it.
    drop(upgrade);
    std::fs::remove_dir_all(first.store())?;
    std::fs::create_dir(first.store())?;

    step("the upgrade", || {
        let status = second.try_rmachine(&["status", "--cluster", "home"])?;
        ensure!(format!("{status:?}").contains("the cluster is upgrading `b`"), "{status:?}");
        begin(second, "upgrade --watch home")?.succeed()?;
        for name in ["a", "b"] {
            ensure!(run(second, &format!("ssh {name} cat /proc/cmdline"))?.contains("story.next"));
        }
        healthy(second)
    })?;

    step("leave", || {
        run(second, "cluster leave -y c")?;
        ensure!(run(second, "ls -q")? == "a\nb\n" && c.is_on());
        Ok(())
    })?;
    c.cut_power();
    step("access", || reach(second))?;
    step("settings", || change_settings(second))?;
    step("power", || switch_power(second, &mut b))?;
    step("restore", || {
        run(second, "kvctl put key then")?;
        run(second, "cluster backup home home.db")?;
        run(second, "kvctl put key now")?;
        run(second, "cluster restore -f home home.db")?;
        ensure!(run(second, "kvctl get key --print-value-only")? == "then\n");
        healthy(second)
    })?;
    step("recovery", || recover(second, &mut b))?;
    step("reinstallation", || {
        run(second, "ssh b sudo touch /var/old")?;
        run(second, "reinstall -y b")?;
        run(second, "ssh b test ! -e /var/old")?;
        healthy(second)
    })?;
    step("removal", || {
        run(second, "rm -y --erase a")?;
        eventually("it powers off", TIMEOUT, || !a.is_on())?;
        ensure!(head(&a)?.iter().all(|byte| *byte == 0), "the disk is not erased");
        ensure!(run(second, "kvctl get key --print-value-only")? == "then\n");
        healthy(second)
    })
}

fn healthy(here: &Workstation) -> Result<()> {
    eventually("it is healthy", TIMEOUT, || run(here, "status --cluster home").map(drop))
}

fn reach(here: &Workstation) -> Result<()> {
    run(here, "scp b:/etc/hostname copied")?;
    ensure!(std::fs::read_to_string(here.store().join("copied"))? == "b\n");
    ensure!(run(here, "env --shell sh b")?.contains("DOCKER_HOST"));
    ensure!(here.docker("b", &["info", "--format", "{{.Name}}"])? == "b\n");
    let config = here.store().join("docker");
    ran(rmachine(here, "use b").env("DOCKER_CONFIG", &config))?.stdout_if_ok("use")?;
    ensure!(std::fs::read_to_string(config.join("config.json"))?.contains("currentContext"));
    Ok(())
}

fn change_settings(here: &Workstation) -> Result<()> {
    let certificate = || run(here, "ssh b cat /var/lib/fleet/tls/cert.pem");
    for command in ["regenerate-certs -f b", "provision b"] {
        let before = certificate()?;
        run(here, command)?;
        ensure!(certificate()? != before, "`{command}` kept the certificate");
    }
    let labels = || here.docker("b", &["info", "--format", "{{.Labels}}"]);
    run(here, "set --engine-label room=attic b")?;
    ensure!(labels()?.contains("room=attic"));
    run(here, "cluster export home exported")?;
    let file = here.store().join("exported/cluster.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("attic", "cellar"))?;
    run(here, "apply -y exported/cluster.yaml")?;
    ensure!(labels()?.contains("room=cellar"));
    healthy(here)
}

fn switch_power(here: &Workstation, computer: &mut Computer) -> Result<()> {
    let boot = || run(here, "ssh b cat /proc/sys/kernel/random/boot_id");
    let before = boot()?;
    run(here, "restart b")?;
    ensure!(boot()? != before);
    for (off, on) in [("stop b", "start b"), ("kill b", "cluster start home")] {
        run(here, off)?;
        eventually("it is off", TIMEOUT, || !computer.is_on())?;
        // QEMU has no Wake-on-LAN, so the test presses the button.
        let start = begin(here, on)?;
        computer.power_on()?;
        start.succeed()?;
    }
    healthy(here)
}

/// Makes `b` a manager, recovers without it, and adds it again after it has noticed that.
fn recover(here: &Workstation, computer: &mut Computer) -> Result<()> {
    here.docker("a", &["node", "promote", "b"])?;
    eventually("it votes", TIMEOUT, || {
        ensure!(run(here, "kvctl member list")?.matches("false").count() == 2);
        Ok(())
    })?;
    healthy(here)?;
    computer.cut_power();
    run(here, "cluster recover -f home")?;
    healthy(here)?;
    computer.power_on()?;
    eventually("it stops the old store", TIMEOUT, || {
        run(here, "ssh b ! systemctl is-enabled kv.service").map(drop)
    })?;
    run(here, "cluster join home b")?;
    healthy(here)
}
