//! Tests how a computer handles filesystem errors and a hung kernel.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::lan::Computer;
use system_tests::{eventually, ran};
use test_kit::{Daemon, contains};

use super::servers::{FILESYSTEM_ERROR, HANG, LIMIT, Site, boots, curl, is_served};
use super::{rmachine, step};

const WATCHDOG: Duration = Duration::from_secs(15);
const FAILED: &str = "the disk of /var has filesystem errors";
const REPAIRED: &str = "This boot repaired the state disk /dev/vda";

#[test]
fn a_bad_disk_is_named_and_repaired_and_a_hung_kernel_is_reset() -> Result<()> {
    let site = &Site::new()?;
    let mut computer = site.computer(WATCHDOG)?.disks(&[2, 1])?;
    computer.power_on()?;
    let computer = &computer;
    let ssh = |command: &str| site.ssh(computer.address(), command);
    step("a cluster", || {
        site.adopt("a", computer)?;
        site.serve("a", 1)?;
        ssh("printf '[Service]\\nExecStart=/bin/sleep 1d\\n' > work.service && fleetctl start work.service")?;
        ssh("etcdctl put before error && docker run -d --network none --stop-signal KILL box sleep 1d")?;
        eventually("it serves", LIMIT, || is_served(computer.address()))
    })?;
    step("a data disk", || a_data_disk_is_named_and_checked(site, computer))?;
    step("an error", || {
        // Nothing may depend on what happens to be cached.
        ssh(&format!(
            "sudo touch /run/hostos/no-restart && sync && sudo sysctl vm.drop_caches=3 && {FILESYSTEM_ERROR}"
        ))?;
        computer.wait_for("it restarts after a minute", LIMIT)
    })?;
    step("out of service", || is_out_of_service(site, computer))?;
    step("the dashboard", || dashboard_shows(site, FAILED))?;
    step("the repair", || {
        // So far the file system is only marked as faulty, so add real damage. Replay the journal first, because a
        // later replay would undo the damage.
        ran(Command::new("e2fsck").args(["-y", "-E", "journal_only"]).arg(computer.disk(0)))?;
        let mut debugfs = Command::new("debugfs");
        ran(debugfs.args(["-w", "-R", "set_inode_field /lib links_count 77"]).arg(computer.disk(0)))?
            .stdout_if_ok("debugfs")?;
        ssh("sudo rm /run/hostos/no-restart")?;
        eventually("it restarts", LIMIT, || boots(computer) == 2)?;
        site.wait_until_healthy()?;
        shows(site, "status a", REPAIRED)?;
        ssh("etcdctl get before | grep error && grep 'ref count is 77' /var/log/e2fsck.log")?;
        eventually("it serves again", LIMIT, || is_served(computer.address()))
    })?;
    step("a pause", || {
        computer.monitor("stop")?;
        std::thread::sleep(WATCHDOG + Duration::from_secs(3));
        computer.monitor("cont")?;
        eventually("its unit runs", LIMIT, || ssh("systemctl is-active work.service").map(drop))
    })?;
    step("a second error", || {
        ssh(FILESYSTEM_ERROR)?;
        computer.wait_for("it does not restart by itself, because the last repair", LIMIT)?;
        ensure!(boots(computer) == 2, "the watchdog has reset a machine that did not hang");
        Ok(())
    })?;
    step("a hung kernel", || {
        ssh(HANG)?;
        computer.wait_for("Kernel panic", LIMIT)?;
        eventually("the watchdog resets it", LIMIT, || boots(computer) == 3)?;
        ensure!(computer.console().matches(REPAIRED).count() == 2);
        site.wait_until_healthy()
    })
}

fn a_data_disk_is_named_and_checked(site: &Site, computer: &Computer) -> Result<()> {
    let as_root = |script: &str| site.ssh(computer.address(), &format!("sudo sh -exc '{script}'")).map(drop);
    as_root(
        "mkfs.ext4 -q /dev/vdb; echo /dev/vdb /var/mnt/data ext4 defaults 0 2 > /etc/fstab; systemctl daemon-reload
        systemctl start var-mnt-data.mount; echo kept > /mnt/data/file; echo test > /sys/fs/ext4/vdb/trigger_fs_error",
    )?;
    let problem = "disk of /var/mnt/data has filesystem errors (1 on /dev/vdb)";
    computer.wait_for(problem, LIMIT)?;
    shows(site, "status --cluster home", problem)?;
    as_root(
        "systemctl stop var-mnt-data.mount systemd-fsck@dev-vdb.service; systemctl start var-mnt-data.mount
        grep -x 0 /sys/fs/ext4/vdb/errors_count",
    )
}

fn is_out_of_service(site: &Site, computer: &Computer) -> Result<()> {
    let ssh = |command: &str| site.ssh(computer.address(), command).map(drop);
    ssh("true")?;
    eventually("its work and its daemons stop", LIMIT, || ssh("! pidof engined kvd fleetd httpd sleep"))?;
    ssh("journalctl | grep 'docker.service: Stopped' && grep kept /mnt/data/file && ! sudo touch /var/file")?;
    shows(site, "ssh a sudo dmesg", "EXT4-fs error (device vda)")?;
    shows(site, "status a", FAILED)?;
    shows(site, "status --cluster home", FAILED)
}

fn shows(site: &Site, line: &str, text: &str) -> Result<()> {
    let outcome = ran(&mut rmachine(&site.here, line))?;
    ensure!(outcome.stdout.contains(text) || outcome.stderr.contains(text), "`{line}`: {outcome:?}");
    Ok(())
}

fn dashboard_shows(site: &Site, text: &str) -> Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec "$RMACHINE_BIN" dashboard --no-browser >&2"#]);
    let dashboard = Daemon::spawn(shell.env("RMACHINE_STORAGE_PATH", site.here.store()))?;
    eventually("it prints its link", LIMIT, || contains(&dashboard.log(), "/#"))?;
    let log = dashboard.log();
    let (origin, token) = log.split_whitespace().find_map(|word| word.split_once("/#")).context("no link")?;
    let call = |method: &str, path: &str, key: &str| {
        let headers = ["-H", &format!("Authorization: Bearer {key}"), "-H", &format!("Origin: {origin}")];
        ran(curl().args(headers).args(["-X", method, &format!("{origin}/api/{path}")]))
    };
    let key: String = serde_json::from_str(&call("POST", "session", token)?.stdout_if_ok("a session")?)?;
    eventually("a row has the cause", LIMIT, || {
        let rows = call("GET", "rows", &key)?;
        ensure!(rows.stdout.contains(text), "{rows:?}");
        Ok(())
    })
}
