//! A computer on the [`Lan`](super::Lan): a QEMU process with a cable, disks, a power switch and a console.
//!
//! The computer uses virtio devices. They cost the least to emulate, and both flavors of the image have drivers for
//! them.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};
use test_kit::Daemon;

use super::{Namespace, START_TIMEOUT};
use crate::{Release, eventually};

/// The firmware UUID of the test computers. They all share it, as many cheap boards do.
pub const UUID: &str = "03000200-0400-0500-0006-000700080009";

const OVMF: &str = "/usr/share/OVMF";
const LINES_SHOWN: usize = 60;

/// How a computer starts. Firmware tries the network, then the disks, then the ISO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Boot {
    /// SeaBIOS, with iPXE as the network card's ROM.
    Bios,
    /// OVMF, with its own PXE client.
    Uefi,
    /// OVMF, enforcing Secure Boot with Microsoft's keys.
    SecureBoot,
    /// The kernel of the release under test, without a boot loader. The first disk is its state disk.
    Kernel {
        /// The Ignition config, or empty for none.
        ignition: String,
        /// Further kernel arguments.
        arguments: String,
    },
}

/// A computer on the test network. Dropping it cuts the power and prints the end of its console, which the test runner
/// shows after a failure.
pub struct Computer {
    qemu: Option<Daemon>,
    namespace: Arc<Namespace>,
    number: u8,
    boot: Boot,
    memory: u32,
    disks: usize,
    iso: Option<PathBuf>,
    network_first: bool,
    more: Vec<String>,
    dir: tempfile::TempDir,
}

impl Computer {
    pub(super) fn new(namespace: Arc<Namespace>, number: u8, boot: Boot) -> Result<Self> {
        let computer = Self {
            qemu: None,
            namespace,
            number,
            boot,
            memory: 1024,
            disks: 0,
            iso: None,
            network_first: true,
            more: Vec::new(),
            dir: tempfile::Builder::new().prefix("rmachine-computer-").tempdir()?,
        };
        computer.disks(&[8])
    }

    /// Sets the memory in MiB.
    #[must_use]
    pub fn memory(mut self, mib: u32) -> Self {
        self.memory = mib;
        self
    }

    /// Replaces the disks, from `/dev/vda` on, with empty disks of these sizes.
    ///
    /// # Errors
    /// The disks' files cannot be created.
    pub fn disks(mut self, gib: &[u64]) -> Result<Self> {
        for (index, size) in gib.iter().enumerate() {
            File::create(self.disk(index))?.set_len(size << 30)?;
        }
        self.disks = gib.len();
        Ok(self)
    }

    /// Inserts this medium into a CD drive.
    #[must_use]
    pub fn iso(mut self, file: &Path) -> Self {
        self.iso = Some(file.to_owned());
        self
    }

    /// Puts the network last in the boot order.
    #[must_use]
    pub fn disk_first(mut self) -> Self {
        self.put_disk_first();
        self
    }

    /// Puts the disks first in the boot order, from the next power-on.
    pub fn put_disk_first(&mut self) {
        self.network_first = false;
    }

    /// Adds arguments for QEMU.
    #[must_use]
    pub fn with(mut self, words: &[&str]) -> Self {
        self.more.extend(words.iter().map(|word| (*word).to_owned()));
        self
    }

    /// Puts the root filesystem on an extra drive, for [`Boot::Kernel`]. That boots faster than a root in the
    /// initramfs.
    ///
    /// # Errors
    /// There is no release.
    pub fn root_drive(self) -> Result<Self> {
        let release = Release::find()?;
        let root = release.file("initramfs");
        let drive = format!("if=none,id=root,format=raw,offset=4096,readonly=on,file={}", root.display());
        Ok(self.with(&["-initrd", &release.dir().join("initrd-disk.zst").to_string_lossy()]).with(&[
            "-drive",
            &drive,
            "-device",
            "virtio-blk-pci,drive=root,serial=rmachine-root",
        ]))
    }

    /// Unplugs or plugs in the network cable. The computer's card notices the change.
    ///
    /// # Errors
    /// The computer is off.
    pub fn connect(&self, connected: bool) -> Result<()> {
        self.monitor(if connected { "set_link lan on" } else { "set_link lan off" })
    }

    /// Runs a command, such as `stop`, in QEMU's monitor. Any output from the command counts as a failure.
    ///
    /// # Errors
    /// The computer is off, or the command fails.
    pub fn monitor(&self, line: &str) -> Result<()> {
        let mut qmp = UnixStream::connect(self.path("qmp"))?;
        qmp.set_read_timeout(Some(START_TIMEOUT))?;
        let command =
            json!({ "execute": "human-monitor-command", "arguments": { "command-line": line }, "id": 1 });
        writeln!(qmp, "{}{command}", json!({ "execute": "qmp_capabilities" }))?;
        for reply in BufReader::new(qmp).lines() {
            let reply: Value = serde_json::from_str(&reply?)?;
            if reply["id"] == 1 {
                ensure!(reply["return"] == "", "`{line}`: {reply}");
                return Ok(());
            }
        }
        bail!("QEMU did not answer `{line}`")
    }

    /// Sets how the computer boots from the next power-on.
    pub fn set_boot(&mut self, boot: Boot) {
        self.boot = boot;
    }

    /// Switches the computer on. It stays on through restarts.
    ///
    /// # Errors
    /// The computer is on already, or QEMU does not start.
    pub fn power_on(&mut self) -> Result<()> {
        ensure!(!self.is_on(), "{} is on already", self.mac());
        let console = self.path("console");
        if console.exists() {
            fs::remove_file(&console)?;
        }
        let mut qemu = self.namespace.command("qemu-system-x86_64");
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-uuid", UUID])
            .args(["-machine", "q35,sata=off,smbus=off,usb=off,vmport=off,graphics=off"])
            .args(["-cpu", "max,erms=off,fsrm=off", "-m", &self.memory.to_string()])
            .args(["-device", "virtio-rng-pci", "-serial", &format!("file:{}", console.display())]);
        qemu.args(["-qmp", &format!("unix:{},server=on,wait=off", self.path("qmp").display())]);
        self.add_firmware(&mut qemu)?;
        self.add_card(&mut qemu);
        self.add_drives(&mut qemu);
        let qemu = self.qemu.insert(Daemon::spawn(qemu.args(&self.more))?);
        eventually("QEMU starts", START_TIMEOUT, || console.exists() || qemu.has_ended())?;
        ensure!(!qemu.has_ended(), "QEMU did not start: {}", qemu.log());
        Ok(())
    }

    /// Kills QEMU, so that the computer writes nothing more.
    pub fn cut_power(&mut self) {
        self.qemu = None;
    }

    /// Whether the computer was switched on, and has not powered off since.
    pub fn is_on(&mut self) -> bool {
        self.qemu.as_mut().is_some_and(|qemu| !qemu.has_ended())
    }

    /// Returns the computer's MAC address.
    #[must_use]
    pub fn mac(&self) -> String {
        super::mac(self.number)
    }

    /// Returns the address that the router leases to the computer.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.namespace.address(self.number)
    }

    /// The raw file of a disk.
    #[must_use]
    pub fn disk(&self, index: usize) -> PathBuf {
        self.path(&format!("disk{index}.raw"))
    }

    /// Returns the console's output since the computer was switched on.
    #[must_use]
    pub fn console(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("console")).unwrap_or_default())
            .replace(['\r', '\x1b'], "")
    }

    /// Waits until the computer's console shows `text`.
    ///
    /// # Errors
    /// The text does not appear within the limit.
    pub fn wait_for(&self, text: &str, limit: Duration) -> Result<()> {
        eventually(&format!("{} shows {text:?}", self.mac()), limit, || self.console().contains(text))
    }

    fn add_firmware(&self, qemu: &mut Command) -> Result<()> {
        match &self.boot {
            Boot::Bios => {}
            Boot::Uefi => self.add_ovmf(qemu, "OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd")?,
            Boot::SecureBoot => {
                qemu.args(["-machine", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on"]);
                self.add_ovmf(qemu, "OVMF_CODE_4M.secboot.fd", "OVMF_VARS_4M.ms.fd")?;
            }
            Boot::Kernel { ignition, arguments } => {
                let release = Release::find()?;
                qemu.arg("-kernel").arg(release.file("kernel")).arg("-initrd").arg(release.file("initramfs"));
                qemu.args(["-append", &format!("{} {arguments}", release.word("cmdline"))]);
                if !ignition.is_empty() {
                    let config = self.path("config.ign");
                    fs::write(&config, ignition)?;
                    qemu.args(["-fw_cfg", &format!("name=opt/com.coreos/config,file={}", config.display())]);
                }
            }
        }
        Ok(())
    }

    fn add_ovmf(&self, qemu: &mut Command, code: &str, variables: &str) -> Result<()> {
        let own = self.path(variables);
        if !own.exists() {
            fs::copy(Path::new(OVMF).join(variables), &own).context("OVMF is not installed")?;
        }
        qemu.args(["-drive", &format!("if=pflash,format=raw,readonly=on,file={OVMF}/{code}")]);
        qemu.args(["-drive", &format!("if=pflash,format=raw,file={}", own.display())]);
        qemu.args(["-fw_cfg", "name=opt/org.tianocore/IPv6PXESupport,string=n"]);
        Ok(())
    }

    fn add_card(&self, qemu: &mut Command) {
        let order = if self.network_first { 1 } else { 99 };
        let rom = if self.boot == Boot::Bios { "" } else { ",romfile=" };
        let card = format!("virtio-net-pci,netdev=lan,mac={}{rom},bootindex={order}", self.mac());
        qemu.args(["-netdev", &format!("tap,id=lan,ifname=tap{},script=no,downscript=no", self.number)]);
        qemu.args(["-device", &card]);
    }

    fn add_drives(&self, qemu: &mut Command) {
        for index in 0..self.disks {
            let id = format!("disk{index}");
            let is_state = index == 0 && matches!(self.boot, Boot::Kernel { .. });
            let serial = if is_state { "rmachine-state" } else { &id };
            // The workstation's page cache outlives a killed QEMU, so flushes would only cost time.
            let options = "if=none,format=raw,cache=unsafe,discard=unmap";
            qemu.args(["-drive", &format!("{options},id={id},file={}", self.disk(index).display())]);
            qemu.args([
                "-device",
                &format!("virtio-blk-pci,drive={id},serial={serial},bootindex={}", index + 2),
            ]);
        }
        if let Some(iso) = &self.iso {
            qemu.args(["-drive", &format!("if=none,id=cd,format=raw,media=cdrom,file={}", iso.display())]);
            qemu.args(["-device", "virtio-scsi-pci", "-device", "scsi-cd,drive=cd,bootindex=98"]);
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

impl Drop for Computer {
    fn drop(&mut self) {
        let console = self.console();
        let lines: Vec<&str> = console.lines().filter(|line| !line.trim().is_empty()).collect();
        let end = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
        let errors = self.qemu.as_ref().map(Daemon::log).unwrap_or_default();
        eprintln!("---- console of {}\n{end}\n{errors}", self.mac());
    }
}
