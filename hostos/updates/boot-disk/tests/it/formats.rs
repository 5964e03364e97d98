//! Tests that other programs can read what this crate writes.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use boot_disk::device::Device;
use boot_disk::{BootDisk, Extent, Format, ImageOptions, MINIMUM_SIZE, Medium as _, MemoryDisk, write_image};
use hostos_api::Arch;
use update_core::Slot;

use crate::Fixture;

/// The output of a shell command that must succeed; `None` if its program is missing.
fn run(dir: &Path, command: &str) -> Option<String> {
    let output = Command::new("sh").args(["-c", command]).current_dir(dir).output().unwrap();
    if output.status.code() == Some(127) {
        must_run::skip(format!("a program of `{command}` is not installed"));
        return None;
    }
    assert!(output.status.success(), "{command}: {output:?}");
    Some(String::from_utf8(output.stdout).unwrap())
}

#[test]
fn partx_reads_the_grown_table() {
    let fixture = Fixture::new();
    let mut disk = BootDisk::open(fixture.installed().into_medium().enlarged(1 << 30)).unwrap();
    disk.adopt().unwrap();
    disk.into_medium().write_sparse(&File::create(fixture.dir.path().join("disk")).unwrap()).unwrap();
    let Some(table) = run(fixture.dir.path(), "LC_ALL=C partx -rgo NAME,SIZE disk") else { return };
    assert_eq!(table, "BIOS-BOOT 1M\nRM-BOOT 32M\nRM-SLOT-A 256M\nRM-SLOT-B 256M\nrmachine-state 1.5G\n");
}

#[test]
fn fsck_finds_the_volumes_clean() {
    let fixture = Fixture::new();
    let mut disk = BootDisk::open(fixture.with_other_script().0).unwrap();
    assert!(disk.renew_script().unwrap());
    assert!(disk.renew_loader(&fixture.new).unwrap());
    disk.request_reset(&[b' '; 9000]).unwrap();
    disk.reset().unwrap();
    let disk = disk.into_medium();
    let path = fixture.dir.path().join("volume");
    let boot = Extent { start: 2 << 20, size: 32 << 20 };
    for (extent, file) in [(boot, "/EFI/BOOT/BOOTX64.EFI"), (Extent::of_slot(Slot::A), "/VMLINUZ")] {
        fs::write(&path, disk.read_at(1 << 20, extent.start).unwrap()).unwrap();
        File::options().write(true).open(&path).unwrap().set_len(extent.size).unwrap();
        let Some(listing) = run(fixture.dir.path(), "fsck.vfat -nl volume") else { return };
        assert!(listing.contains(file), "{listing}");
    }
}

#[test]
fn a_disk_for_arm_has_its_own_uefi_programs_and_no_boot_code() {
    let dir = tempfile::tempdir().unwrap();
    let release = boot_disk::testing::release_for(Arch::Arm64, dir.path(), "1.0.0").unwrap();
    let disk = crate::install(MemoryDisk::new(MINIMUM_SIZE), &release);
    assert_eq!(disk.verify(Slot::A).unwrap().manifest().arch_name(), "arm64");
    let disk = disk.into_medium();
    let path = dir.path().join("volume");
    assert_eq!(disk.read_at(440, 0).unwrap(), [0; 440]);
    fs::write(&path, disk.read_at(1 << 20, 2 << 20).unwrap()).unwrap();
    File::options().write(true).open(&path).unwrap().set_len(32 << 20).unwrap();
    let Some(listing) = run(dir.path(), "fsck.vfat -nl volume") else { return };
    assert!(
        listing.contains("/EFI/BOOT/BOOTAA64.EFI") && listing.contains("/EFI/BOOT/GRUBAA64.EFI"),
        "{listing}"
    );
}

#[test]
fn qemu_img_converts_a_compressed_image() {
    let fixture = Fixture::new();
    let dir = fixture.dir.path();
    let options = ImageOptions {
        format: Format::Qcow2,
        gzip: true,
        config: Some(b"{}".to_vec()),
        ..Default::default()
    };
    write_image(&fixture.new, &dir.join("disk.gz"), &options).unwrap();
    if run(dir, "gunzip disk.gz && qemu-img check disk && qemu-img convert -f qcow2 disk raw").is_some() {
        let disk = BootDisk::open(Device::open(&dir.join("raw")).unwrap()).unwrap();
        assert_eq!(disk.verify(Slot::A).unwrap().id(), fixture.new.id());
        assert_eq!(disk.config().unwrap(), options.config);
    }
}
