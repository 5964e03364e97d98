//! Tests booting computers from the files that `rmachine image disk` writes.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Config, Release, Workstation};

use super::bare::{Computer, DISK};
use super::{Source, TIMEOUT};

const NETWORK: &str = "-netdev user,id=net -device virtio-net-pci,netdev=net,romfile=";
const INSIDE_SLOT_B: u64 = 291 << 20;

fn write_disk(config: &str) -> Result<Workstation> {
    let here = Workstation::new()?;
    here.rmachine(&["image", "disk", "--ignition", config, &here.store().join(DISK).to_string_lossy()])?;
    Ok(here)
}

#[test]
fn an_update_survives_power_cuts_while_it_is_written_and_on_trial() -> Result<()> {
    let source = Source::start()?;
    let arguments = json!({ "shouldExist": ["story.own"], "shouldNotExist": ["story.removed"] });
    let show_arguments = "[Service]\nExecStart=/bin/sh -c 'cat /proc/cmdline >/dev/console'\n\
                          [Install]\nWantedBy=multi-user.target\n";
    let config = Config::default().set("", "kernelArguments", arguments).unit("show.service", show_arguments);
    let here = write_disk(&source.config(config, 3)?)?;
    let start = || Computer::start(here.store(), &format!("{NETWORK} -device nvme,drive=disk,serial=1"));

    let computer = start()?;
    source.publish("90.0.0", "story.removed story.new")?;
    computer.shows(&["rmachine: release", "in slot A"])?;
    wait_for_data(&File::open(here.store().join(DISK))?, INSIDE_SLOT_B)?;
    drop(computer);

    start()?.shows(&["release 90.0.0", "on trial"])?;

    let computer = start()?;
    computer.shows(&["release 90.0.0", "in slot B$"])?;
    computer.shows(&["story.new", "story.own"])?;
    ensure!(!computer.console().contains("story.removed"), "{}", computer.console());
    Ok(())
}

/// Waits until the disk has data at `offset`. An update takes only a second or two to write a slot, so this function
/// polls often to catch the write in progress.
fn wait_for_data(disk: &File, offset: u64) -> Result<()> {
    let start = Instant::now();
    let mut sector = [0; 512];
    while sector == [0; 512] {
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
    let here = write_disk(&config.path().to_string_lossy())?;
    // These UEFI variables hold Microsoft's keys, as on real computers.
    let hardware = format!(
        "{NETWORK} -device virtio-blk-pci,drive=disk -global driver=cfi.pflash01,property=secure,value=on \
         -drive if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.ms.fd \
         -drive if=pflash,format=raw,snapshot=on,file=/usr/share/OVMF/OVMF_VARS_4M.ms.fd"
    );
    let computer = Computer::start(here.store(), &hardware)?;
    computer.shows(match Release::find()?.word("flavor") {
        "metal" => &["rmachine: release", "in slot A"],
        _ => &["Secure Boot refuses", "use the metal image"],
    })
}
