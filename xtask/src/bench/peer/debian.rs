//! The guest that we compare against, which runs Debian 13 with systemd, dockerd and virtiofsd. virtiofsd uses its
//! default caching.
//!
//! This guest has less to do than a guest of Lima or Colima: no firmware, boot loader or cloud-init, no agent that
//! forwards ports, and neither ssh nor TLS in front of its engine.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::machine::{Home, Machine};
use crate::bench::create::KillOnDrop;
use crate::bench::create::debian::free_port;

const TIMEOUT: Duration = Duration::from_secs(600);

/// The script that starts virtiofsd with its own C library, which may be newer than this computer's. virtiofsd runs
/// with file handles. Without them, it would need a descriptor for each file that the guest knows, and many systems do
/// not allow that many descriptors.
const VIRTIOFSD: &str = r#"libraries=inputs/debian/usr/lib/x86_64-linux-gnu
    exec $libraries/ld-linux-x86-64.so.2 --library-path $libraries inputs/debian/usr/libexec/virtiofsd \
        --socket-path share.sock --shared-dir ~/share --inode-file-handles=prefer --log-level error"#;

/// The script that starts the peer's QEMU, with the same board and CPU as our machine.
const QEMU: &str = r#"exec ~/qemu -nodefaults -no-user-config -no-reboot -display none -monitor stdio \
    -machine q35,sata=off,smbus=off,usb=off,vmport=off,memory-backend=ram -serial file:console.log \
    -accel tcg,thread=multi -cpu max,erms=off,fsrm=off -smp $QEMU_CPU_COUNT -m $QEMU_MEMORY \
    -object memory-backend-memfd,id=ram,size=${QEMU_MEMORY}M,share=on \
    -kernel inputs/debian/boot/vmlinuz-* -initrd inputs/debian/boot/initrd.img-* \
    -append "root=/dev/vda rw console=ttyS0 no_timer_check quiet panic=-1 systemd.default_device_timeout_sec=600 \
        systemd.mount-extra=\"share:$HOME/share:virtiofs\"" \
    -drive if=none,id=root,file=disk.qcow2,format=qcow2 -device virtio-blk-pci,drive=root \
    -netdev user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:$ENGINE_PORT-:2375,hostfwd=tcp:127.0.0.1:$PORT-:$PORT \
    -device virtio-net-pci,netdev=net,romfile= -device virtio-rng-pci \
    -chardev socket,id=share,path=share.sock -device vhost-user-fs-pci,chardev=share,tag=share,queue-size=1024"#;

pub(super) struct Debian {
    home: Home,
    engine_port: u16,
    qemu_flags: String,
    /// The running QEMU and virtiofsd processes.
    running: Option<(KillOnDrop, KillOnDrop)>,
}

impl Debian {
    pub(super) fn new(home: Home) -> Result<Self> {
        let engine_port = free_port()?;
        home.sh(&format!(
            "exec 2>&1; docker context create peer --docker host=tcp://127.0.0.1:{engine_port}; docker context use peer"
        ))?;
        Ok(Self { home, engine_port, qemu_flags: String::new(), running: None })
    }

    pub(super) fn with(self, qemu_flags: String) -> Self {
        Self { qemu_flags, ..self }
    }

    /// Kills the guest's QEMU.
    pub(super) fn cut_power(&mut self) -> Result<()> {
        self.running = None;
        self.home.sh("rm -f share.sock* console.log").map(drop)
    }

    fn spawn(&self, script: &str) -> Result<KillOnDrop> {
        let mut shell = self.home.command("sh");
        shell.args(["-ec", script]).env("ENGINE_PORT", self.engine_port.to_string());
        Ok(KillOnDrop {
            child: shell.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().context("could not start sh")?,
        })
    }

    fn wait_for(&self, what: &str, mut has_happened: impl FnMut() -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        let console = self.home.dir.join("console.log");
        while !has_happened()? {
            ensure!(began.elapsed() < TIMEOUT, "timed out waiting for {what}; see {}", console.display());
            sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Machine for Debian {
    fn home(&self) -> &Home {
        &self.home
    }

    fn create(&mut self) -> Result<()> {
        self.home.sh("qemu-img create -f qcow2 -F raw -b inputs/debian.img disk.qcow2")?;
        self.start()
    }

    fn stop(&mut self) -> Result<()> {
        let (mut qemu, _virtiofsd) = self.running.take().context("the peer is not running")?;
        qemu.child.stdin.as_mut().expect("it is piped").write_all(b"system_powerdown\n")?;
        self.wait_for("the peer's shutdown", || Ok(qemu.child.try_wait()?.is_some()))?;
        self.home.sh("rm -f share.sock* console.log").map(drop)
    }

    fn start(&mut self) -> Result<()> {
        let mut virtiofsd = self.spawn(VIRTIOFSD)?;
        self.wait_for("virtiofsd", || {
            ensure!(virtiofsd.child.try_wait()?.is_none(), "virtiofsd has ended");
            Ok(self.home.dir.join("share.sock").exists())
        })?;
        let mut qemu = self.spawn(&format!("{QEMU} {}", self.qemu_flags))?;
        // Wait for the login prompt, because polling the engine would slow the guest. The engine's socket listens
        // before the prompt appears, and long before the engine answers.
        self.wait_for("the peer's login prompt", || {
            ensure!(qemu.child.try_wait()?.is_none(), "the peer's QEMU has ended");
            let console = fs::read(self.home.dir.join("console.log")).unwrap_or_default();
            Ok(String::from_utf8_lossy(&console).contains("login:"))
        })?;
        self.home.sh(&format!(
            "curl -fsS --retry 5 --retry-all-errors http://127.0.0.1:{}/_ping",
            self.engine_port
        ))?;
        self.running = Some((qemu, virtiofsd));
        Ok(())
    }

    fn import_shop(&self) -> Result<()> {
        self.home.sh("docker import inputs/shop.tar debian-shop").map(drop)
    }
}
