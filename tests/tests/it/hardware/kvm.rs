//! Tests a new user's first tasks with KVM. The workstation is a Debian 13 guest with systemd, for which QEMU emulates
//! AMD's SVM, so the computer that runs the test needs no KVM.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use system_tests::{busybox, debian_root, eventually, ran, stock_client};

use super::DAYS_WORK;
use crate::updates::Process;
use crate::updates::bare::Computer;

const LIMIT: Duration = Duration::from_secs(600);
const PACKAGES: &str = "systemd-sysv dbus dbus-user-session libpam-systemd udev openssh-server curl qemu-system-x86 \
                        linux-image-cloud-amd64 initramfs-tools-";
/// The command that prints how often the container has handled SIGTERM. The container does not sync its record of these
/// stops, so the count is right only if the machine was shut down cleanly.
const COUNT_STOPS: &str = "docker run --rm -v shop_data:/data box grep -c stopped /data/stops";

#[test]
fn an_ordinary_user_gets_kvm_and_loses_nothing_at_logout_and_reboot() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let laptop = Laptop::start(dir.path())?;
    laptop.user("mkdir -p .local; tar -xzf rmachine-*.tar.gz -C .local --strip-components=1")?;
    // An emulator inside an emulator would need minutes, so this machine is not waited for.
    for command in ["rmachine doctor", "rmachine create --timeout 1 dev"] {
        let said = laptop.user(&format!("{command} 2>&1 || true"))?;
        ensure!(said.contains("emulated") && said.contains("usermod -aG kvm"), "{said}");
    }
    laptop.run("root", "usermod -aG kvm user")?;
    laptop.wait_for_logout()?;

    let session = laptop.log_in()?;
    let said = laptop.user("rmachine create --cpus 2 --timeout 600 dev 2>&1; rmachine ls 2>&1")?;
    ensure!(said.contains("using KVM") && !said.contains("emulated"), "{said}");
    laptop.has_a_kvm_machine()?;
    laptop.user(&format!("PORT=8080\n{DAYS_WORK}"))?;
    laptop.prints(COUNT_STOPS, "1\n")?;

    drop(session);
    laptop.wait_for_logout()?;
    let _session = laptop.log_in()?;
    laptop.prints("rmachine status dev", "Stopped\n")?;
    laptop.prints(COUNT_STOPS, "2\n")?;

    laptop.reboot()?;
    let _session = laptop.log_in()?;
    laptop.prints(COUNT_STOPS, "3\n")?;
    laptop.prints("curl -s --retry 5 --retry-all-errors localhost:8080/src/page", "second\n")?;
    laptop.has_a_kvm_machine()
}

struct Laptop<'a> {
    computer: Computer<'a>,
    dir: &'a Path,
    port: u16,
}

impl<'a> Laptop<'a> {
    fn start(dir: &'a Path) -> Result<Self> {
        let packages = std::env::var_os("RMACHINE_PACKAGES").context("no packages: set RMACHINE_PACKAGES")?;
        let root = debian_root("laptop", &PACKAGES.split_whitespace().collect::<Vec<_>>())?;
        let mut prepare = Command::new("sh");
        prepare.args(["-ec", include_str!("laptop.sh"), "sh"]).arg(root).arg(packages).arg(busybox(dir)?);
        ran(prepare.current_dir(dir))?.stdout_if_ok("laptop.sh")?;
        let port = test_kit::free_port();
        // Emulated SVM has no nested paging with five levels.
        let hardware = format!(
            "-machine q35,sata=off -cpu max,erms=off,fsrm=off,la57=off -smp 3 -m 4096 -kernel kernel \
             -device nvme,drive=disk,serial=1 -device virtio-net-pci,netdev=net,romfile= \
             -netdev user,id=net,restrict=on,net=192.168.77.0/24,hostfwd=tcp:127.0.0.1:{port}-:22"
        );
        let mut qemu = Command::new("qemu-11");
        // `isolcpus` keeps guests off CPU 0. Whenever another CPU restores its FPU state, QEMU rewrites one of CPU 0's
        // state words without a lock. That word says whether nested paging is on. A guest on CPU 0 then ends up with
        // the host's registers, and hangs.
        qemu.args([
            "-append",
            "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet no_timer_check tsc=reliable mitigations=off \
             isolcpus=0",
        ]);
        let laptop = Self { computer: Computer::start_on(qemu, dir, &hardware)?, dir, port };
        laptop.wait_for("systemctl is-active multi-user.target")?;
        Ok(laptop)
    }

    /// Opens a login session that stands in for a desktop session. It lasts until the returned process is dropped.
    fn log_in(&self) -> Result<Process> {
        Ok(Process { child: self.ssh("user", "cat").stdin(Stdio::piped()).spawn()? })
    }

    fn wait_for_logout(&self) -> Result<()> {
        self.wait_for("timeout 60 sh -c 'while [ -e /run/user/1000 ]; do sleep 1; done'")
    }

    fn reboot(&self) -> Result<()> {
        self.run(
            "root",
            "touch /run/old-boot; systemd-run --on-active=1 --timer-property=AccuracySec=1 reboot",
        )?;
        self.wait_for("test ! -e /run/old-boot && systemctl is-active multi-user.target")
    }

    fn has_a_kvm_machine(&self) -> Result<()> {
        let survey =
            "nproc; grep -o kvm-clock /sys/devices/system/clocksource/clocksource0/available_clocksource";
        self.prints(&format!("rmachine ssh dev '{survey}'"), "2\nkvm-clock\n")
    }

    fn prints(&self, script: &str, expected: &str) -> Result<()> {
        let printed = self.user(script)?;
        ensure!(printed == expected, "`{script}` printed {printed:?}, not {expected:?}");
        Ok(())
    }

    fn wait_for(&self, script: &str) -> Result<()> {
        eventually(script, LIMIT, || ran(&mut self.ssh("root", script))?.stdout_if_ok(script).map(drop))
            .with_context(|| self.computer.console())
    }

    fn user(&self, script: &str) -> Result<String> {
        self.run("user", &format!("set -e; PATH=~/.local/bin:$PATH\n{script}")).inspect_err(|_| {
            eprintln!("{}", self.computer.console());
            eprintln!("{}", self.run("root", "journalctl -n 100 _UID=1000").unwrap_or_default());
        })
    }

    fn run(&self, user: &str, script: &str) -> Result<String> {
        let outcome = ran(&mut self.ssh(user, script))?;
        println!("{:6.1} s  {}", outcome.took.as_secs_f64(), script.lines().last().unwrap_or_default());
        outcome.stdout_if_ok(script)
    }

    fn ssh(&self, user: &str, script: &str) -> Command {
        let mut client = stock_client("ssh", &self.dir.join("key"));
        client.args([
            "-o",
            "ServerAliveInterval=30",
            "-p",
            &self.port.to_string(),
            "-l",
            user,
            "127.0.0.1",
            script,
        ]);
        client
    }
}
