//! Tests booting computers from the files that `rmachine image disk` writes.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use boot_disk::device::Device;
use boot_disk::{BootDisk, Medium};
use serde_json::json;
use system_tests::{Config, Release, Workstation, ran};

use super::bare::{Computer, DISK};
use super::{Source, TIMEOUT};

const NETWORK: &str = "-netdev user,id=net -device virtio-net-pci,netdev=net,romfile=";
const BIOS_CORE: u64 = 1 << 20;
const SLOT_A: u64 = 34 << 20;

#[test]
fn an_update_renews_an_old_loader_and_survives_power_cuts() -> Result<()> {
    let source = Source::start()?;
    let arguments = json!({ "shouldExist": ["story.own"], "shouldNotExist": ["story.removed"] });
    let show_arguments = "[Service]\nExecStart=/bin/sh -c 'cat /proc/cmdline >/dev/console'\n\
                          [Install]\nWantedBy=multi-user.target\n";
    let config = Config::default().set("", "kernelArguments", arguments).unit("show.service", show_arguments);
    let limit = "[Service]\nMemoryMax=20M\nRestart=no\n";
    let config = config.file("/etc/systemd/system/hostos-update.service.d/story.conf", 0o644, limit);
    let here = install_previous_release(&source.config(config, 3)?)?;
    a_disk_boots_while_its_core_is_replaced(here.store())?;

    let computer = with_bios(here.store())?;
    source.publish("89.0.0", "story.loader")?;
    computer.shows(&["the disk has the boot loader of 89.0.0"])?;
    drop(computer);
    the_new_loader_boots_the_previous_release(here.store())?;
    secure_boot_starts(copy(here.store())?.path())?;

    let computer = with_bios(here.store())?;
    computer.shows(&["release 89.0.0", "in slot B$"])?;
    source.publish("90.0.0", "story.removed story.new")?;
    wait_for_zeros(&File::open(here.store().join(DISK))?, SLOT_A)?;
    ensure!(!computer.console().contains("boot loader"), "{}", computer.console());
    drop(computer);

    // The kernel arguments appear before the machine is ready, and so before the trial can end.
    with_bios(here.store())?.shows(&["story.new", "rmachine.trial="])?;

    let computer = with_bios(here.store())?;
    computer.shows(&["release 90.0.0", "in slot A$"])?;
    computer.shows(&["story.new", "story.own"])?;
    ensure!(!computer.console().contains("story.removed"), "{}", computer.console());
    Ok(())
}

fn install_previous_release(config: &str) -> Result<Workstation> {
    let previous = std::env::var_os("PREVIOUS_RELEASE").map(PathBuf::from);
    let previous = previous.context("needs the previous release: `cargo xtask test an_update_renews`")?;
    let here = Workstation::new()?;
    let mut old = Command::new(previous.join("rmachine"));
    old.env("RMACHINE_IMAGE", previous.join("image/vm")).arg("-s").arg(here.store());
    ran(old.args(["image", "disk", "--ignition", config]).arg(here.store().join(DISK)))?
        .stdout_if_ok("the previous rmachine's image disk")?;
    Ok(here)
}

fn a_disk_boots_while_its_core_is_replaced(dir: &Path) -> Result<()> {
    let copy = copy(dir)?;
    let mut disk = BootDisk::open(CutInCore(Device::open(&copy.path().join(DISK))?))?;
    let result = disk.renew_loader(&boot_disk::Release::open(Release::find()?.dir())?);
    ensure!(format!("{result:?}").contains("power cut"), "{result:?}");
    with_bios(copy.path())?.shows(&["rmachine: release", "in slot A"])
}

fn the_new_loader_boots_the_previous_release(dir: &Path) -> Result<()> {
    let copy = copy(dir)?;
    let mut disk = BootDisk::open(Device::open(&copy.path().join(DISK))?)?;
    disk.change_state(|state| state.good = state.good.other())?;
    with_secure_boot(copy.path())?.shows(&["Secure Boot refuses", "use the metal image"])?;
    with_bios(copy.path())?.shows(&["rmachine: release", "in slot A"])
}

/// A disk that loses its power when the core for BIOS is overwritten, and leaves that core destroyed.
struct CutInCore(Device);

impl ext4_format::Device for CutInCore {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> std::io::Result<()> {
        if offset != BIOS_CORE {
            return self.0.write_at(bytes, offset);
        }
        self.0.write_at(&vec![0; bytes.len()], offset)?;
        Err(std::io::Error::other("power cut"))
    }
}

impl Medium for CutInCore {
    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&self, length: usize, offset: u64) -> std::io::Result<Vec<u8>> {
        self.0.read_at(length, offset)
    }

    fn sync(&mut self) -> std::io::Result<()> {
        self.0.sync()
    }
}

/// Copies the disk in `dir` to a new directory.
fn copy(dir: &Path) -> Result<tempfile::TempDir> {
    let copy = tempfile::tempdir()?;
    ran(Command::new("cp").arg("--sparse=always").arg(dir.join(DISK)).arg(copy.path()))?
        .stdout_if_ok("cp")?;
    Ok(copy)
}

fn with_bios(dir: &Path) -> Result<Computer<'_>> {
    Computer::start(dir, &format!("{NETWORK} -device nvme,drive=disk,serial=1"))
}

fn with_secure_boot(dir: &Path) -> Result<Computer<'_>> {
    // These UEFI variables hold Microsoft's keys, as on real computers.
    let hardware = format!(
        "{NETWORK} -device virtio-blk-pci,drive=disk -global driver=cfi.pflash01,property=secure,value=on \
         -drive if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.ms.fd \
         -drive if=pflash,format=raw,snapshot=on,file=/usr/share/OVMF/OVMF_VARS_4M.ms.fd"
    );
    Computer::start(dir, &hardware)
}

/// Waits until the sector at `offset` is erased. An update takes only a second or two to write a slot, so this function
/// polls often to catch the write in progress.
fn wait_for_zeros(disk: &File, offset: u64) -> Result<()> {
    let start = Instant::now();
    let mut sector = [1; 512];
    while sector != [0; 512] {
        ensure!(start.elapsed() < TIMEOUT, "the slot is not written");
        std::thread::sleep(Duration::from_millis(10));
        disk.read_exact_at(&mut sector, offset)?;
    }
    Ok(())
}

#[test]
fn secure_boot_starts_the_metal_image_and_the_vm_image_says_why_it_stops() -> Result<()> {
    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(&config, Config::default().text())?;
    let here = Workstation::new()?;
    let disk = here.store().join(DISK);
    here.rmachine(&[
        "image",
        "disk",
        "--ignition",
        &config.path().to_string_lossy(),
        &disk.to_string_lossy(),
    ])?;
    secure_boot_starts(here.store())
}

fn secure_boot_starts(dir: &Path) -> Result<()> {
    with_secure_boot(dir)?.shows(match Release::find()?.word("flavor") {
        "metal" => &["rmachine: release", "in slot"],
        _ => &["Secure Boot refuses", "use the metal image"],
    })
}
