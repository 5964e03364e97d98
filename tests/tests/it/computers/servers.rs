//! Sets up the cluster `home` on computers with a watchdog, for fault tests. The computers boot without firmware and
//! are adopted over ssh, which takes one short boot each.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Computer, Lan, ROUTER};
use system_tests::{Config, Workstation, busybox, eventually, ran, stock_client};
use test_kit::Daemon;

use super::run;

pub(super) const LIMIT: Duration = Duration::from_secs(400);
pub(super) const FILESYSTEM_ERROR: &str = "echo test | sudo tee /sys/fs/ext4/vda/trigger_fs_error";
/// The command that hangs the kernel by making it panic. With `kernel.panic=0` the kernel does not reboot by itself, so
/// only the watchdog can restart the computer.
pub(super) const HANG: &str =
    "sudo sysctl kernel.panic=0 && sudo systemd-run sh -c 'sleep 3; echo c > /proc/sysrq-trigger'";

pub(super) struct Site {
    pub(super) here: Workstation,
    pub(super) lan: Lan,
    key: PathBuf,
    _time_server: Daemon,
}

impl Site {
    pub(super) fn new() -> Result<Self> {
        let lan = Lan::new()?;
        let here = Workstation::new()?;
        let key = here.store().join("key");
        ran(Command::new("ssh-keygen").args(["-qt", "ed25519", "-N", "", "-f"]).arg(&key))?
            .stdout_if_ok("ssh-keygen")?;
        ensure!(test_kit::has("chronyd"), "there is no time server");
        let mut chronyd = lan.on_router("chronyd");
        // With `-x`, chronyd leaves this computer's clock alone.
        chronyd.args(["-x", "-d", "-u", "root", "local stratum 3", "allow", "cmdport 0", "bindcmdaddress /"]);
        chronyd.arg(format!("pidfile {}", here.store().join("chronyd.pid").display()));
        Ok(Self { here, lan, key, _time_server: Daemon::spawn(&mut chronyd)? })
    }

    /// Adds a computer with a watchdog whose timeout is `watchdog`. The computer is initially switched off.
    pub(super) fn computer(&self, watchdog: Duration) -> Result<Computer> {
        let manager = format!("[Manager]\nRuntimeWatchdogSec={}\n", watchdog.as_secs());
        let config = Config::default()
            .key(&std::fs::read_to_string(self.key.with_extension("pub"))?)
            .file("/etc/systemd/system.conf.d/watchdog.conf", 0o644, &manager)
            .file("/etc/systemd/timesyncd.conf", 0o644, &format!("[Time]\nNTP={ROUTER}\n"));
        let boot = Boot::Kernel { ignition: config.text(), arguments: "tsc=reliable".to_owned() };
        self.lan.computer(boot)?.with(&["-device", "i6300esb"]).root_drive()
    }

    /// Adopts a running computer as a member, and gives it the web service's image.
    pub(super) fn adopt(&self, name: &str, computer: &Computer) -> Result<()> {
        computer.wait_for("] ready", LIMIT)?;
        let address = computer.address();
        eventually("it answers", LIMIT, || self.ssh(address, "true").map(drop))?;
        let flags = format!(
            "--generic-ip-address {address} --generic-ssh-user core --generic-ssh-key {}",
            self.key.display()
        );
        run(&self.here, &format!("create -d generic {flags} --cluster home {name}"))?;
        let directory = tempfile::tempdir()?;
        self.here.docker(name, &["import", &busybox(directory.path())?.to_string_lossy(), "box"]).map(drop)
    }

    /// Creates the web service that [`is_served`] checks, and publishes its port on every member.
    pub(super) fn serve(&self, manager: &str, replicas: u8) -> Result<()> {
        let line = format!(
            "service create -d --name web --replicas {replicas} -p 8080:80 --no-resolve-image --stop-signal KILL box sh -c"
        );
        let mut words = Vec::from_iter(line.split(' '));
        words.push("echo hello > /index.html; exec httpd -f -h /");
        self.here.docker(manager, &words).map(drop)
    }

    /// Runs a command as `core` over ssh. It avoids rmachine, which might repair the very fault that is being tested.
    pub(super) fn ssh(&self, address: Ipv4Addr, command: &str) -> Result<String> {
        let mut ssh = stock_client("ssh", &self.key);
        ran(ssh.args(["-o", "ServerAliveInterval=5", &format!("core@{address}"), command]))?
            .stdout_if_ok(command)
    }

    pub(super) fn wait_until_healthy(&self) -> Result<()> {
        eventually("the cluster is healthy", LIMIT, || run(&self.here, "status --cluster home").map(drop))
    }
}

/// Checks that the web service answers at `address`. It sends several requests, so that each of the service's tasks
/// gets one.
pub(super) fn is_served(address: Ipv4Addr) -> Result<()> {
    for _ in 0..4 {
        let page = ran(curl().arg(format!("http://{address}:8080/")))?.stdout_if_ok("curl")?;
        ensure!(page == "hello\n", "{page}");
    }
    Ok(())
}

pub(super) fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "--noproxy", "*", "--max-time", "5"]);
    curl
}

/// Counts the computer's boots since it was switched on.
pub(super) fn boots(computer: &Computer) -> usize {
    computer.console().matches("] ready").count()
}
