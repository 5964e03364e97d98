//! Tests which boot loaders are replaced. It also has a model of the firmware, for the tests of power cuts.

use std::io;

use boot_disk::{BootDisk, InstallOptions, Installation, MINIMUM_SIZE, Medium, MemoryDisk, Release};
use ext4_format::Device;

use crate::Fixture;

const TABLE: u64 = (2 << 20) + (16 << 10);
const ROOT_DIRECTORY: u64 = (2 << 20) + (48 << 10);
const CLUSTER: usize = 4096;

pub(crate) fn unpacked(release: &Release, name: &str) -> Vec<u8> {
    zstd::decode_all(std::fs::File::open(release.dir().join(name)).unwrap()).unwrap()
}

/// Whether BIOS would run this file of a release, complete and with the right positions.
pub(crate) fn bios_runs(disk: &MemoryDisk, file: &[u8]) -> bool {
    let boot = disk.read_at(512, 0).unwrap();
    let sector = u64::from_le_bytes(boot[0x5c..0x64].try_into().unwrap());
    let core = disk.read_at(file.len() - 512, sector * 512).unwrap();
    let has_boot_code = boot[..0x5c] == file[..0x5c] && boot[0x68..440] == file[0x68..440];
    let has_core = core[..0x1f4] == file[512..][..0x1f4] && core[512..] == file[1024..];
    has_boot_code && has_core && core[0x1f4..0x1fc] == (sector + 1).to_le_bytes()
}

/// Reads a program of `efi/boot` as firmware does, by following the allocation table.
pub(crate) fn efi_program(disk: &MemoryDisk, name: &str) -> Option<Vec<u8>> {
    let mut content = disk.read_at(512, ROOT_DIRECTORY).unwrap();
    for name in ["EFI        ", "BOOT       ", name] {
        let entry = content.chunks(32).find(|entry| entry.starts_with(name.as_bytes()))?.to_vec();
        let mut cluster = u64::from(u16::from_le_bytes([entry[26], entry[27]]));
        content.clear();
        while (2..0xfff8).contains(&cluster) {
            content.extend(disk.read_at(CLUSTER, offset_of(cluster)).unwrap());
            cluster =
                u16::from_le_bytes(disk.read_at(2, TABLE + 2 * cluster).unwrap().try_into().unwrap()).into();
        }
        assert!(cluster >= 0xfff8, "{name} has a free cluster");
        if entry[11] & 0x10 == 0 {
            content.truncate(u32::from_le_bytes(entry[28..].try_into().unwrap()) as usize);
        }
    }
    Some(content)
}

pub(crate) fn efi_programs(disk: &MemoryDisk) -> [Vec<u8>; 2] {
    ["BOOTX64 EFI", "GRUBX64 EFI"].map(|name| efi_program(disk, name).unwrap())
}

pub(crate) fn efi_programs_of(release: &Release) -> [Vec<u8>; 2] {
    ["shim-efi.zst", "grub-efi.zst"].map(|name| unpacked(release, name))
}

/// Returns the numbers of the boot partition's allocated clusters.
pub(crate) fn allocated(disk: &MemoryDisk) -> Vec<usize> {
    let table = disk.read_at(16 << 10, TABLE).unwrap();
    (2..8192).filter(|cluster| table[2 * cluster..][..2] != [0, 0]).collect()
}

fn offset_of(cluster: u64) -> u64 {
    (2 << 20) + (64 << 10) + (cluster - 2) * CLUSTER as u64
}

#[test]
fn a_loader_of_a_lower_generation_is_not_installed() {
    let fixture = Fixture::new();
    let mut disk = crate::install(MemoryDisk::new(MINIMUM_SIZE), &fixture.new);
    assert!(!disk.renew_loader(&fixture.old).unwrap());
    let disk = disk.into_medium();
    assert!(efi_programs(&disk) == efi_programs_of(&fixture.new));
    assert!(bios_runs(&disk, &unpacked(&fixture.new, "grub-bios.zst")));
}

#[test]
fn a_disk_without_shim_stays_without() {
    let fixture = Fixture::new();
    let blank = MemoryDisk::new(MINIMUM_SIZE);
    let installation = Installation::begin_without_shim(blank, &fixture.old, &InstallOptions::default());
    let mut disk = installation.unwrap().finish().unwrap();
    assert!(disk.renew_loader(&fixture.new).unwrap());
    let disk = disk.into_medium();
    assert!(efi_program(&disk, "BOOTX64 EFI") == Some(unpacked(&fixture.new, "grub-efi.zst")));
    assert!(efi_program(&disk, "GRUBX64 EFI").is_none());
}

#[test]
fn a_disk_for_arm_gets_only_uefi_programs() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["1.0.0", "2.0.0"].map(|version| {
        boot_disk::testing::release_for(hostos_api::Arch::Arm64, &dir.path().join(version), version).unwrap()
    });
    let mut disk = crate::install(MemoryDisk::new(MINIMUM_SIZE), &old);
    assert!(disk.renew_loader(&new).unwrap());
    let disk = disk.into_medium();
    assert!(
        ["BOOTAA64EFI", "GRUBAA64EFI"].map(|name| efi_program(&disk, name).unwrap()) == efi_programs_of(&new)
    );
    assert_eq!(disk.read_at(440, 0).unwrap(), [0; 440]);
}

#[test]
fn replacements_reuse_their_space_and_keep_the_files_of_others() {
    let fixture = Fixture::new();
    let mut disk = fixture.installed().into_medium();
    // As firmware might: a directory in cluster 30, with a file in the clusters 24 and 20.
    let entry = |name: &[u8], cluster: u8| [name, &[0; 14], &[cluster, 0, 0, 0, 0, 0]].concat();
    disk.write_at(&entry(b"LOGS       \x10", 30), ROOT_DIRECTORY + 3 * 32).unwrap();
    let mut file = entry(b"LOG        \x20", 24);
    file[29] = 0x20;
    disk.write_at(&file, offset_of(30)).unwrap();
    for (cluster, next) in [(30, 0xffff_u16), (24, 20), (20, 0xffff)] {
        disk.write_at(&next.to_le_bytes(), TABLE + 2 * cluster).unwrap();
    }
    disk.write_at(b"theirs", offset_of(20)).unwrap();
    let before = allocated(&disk);
    let other = boot_disk::testing::release(&fixture.dir.path().join("other"), "2.0.1").unwrap();
    let mut disk = BootDisk::open(disk).unwrap();
    for release in [&fixture.new, &other].repeat(10) {
        assert!(disk.renew_loader(release).unwrap());
    }
    let disk = disk.into_medium();
    let after = allocated(&disk);
    assert!(after.len() == before.len() && after.last() == Some(&30), "{before:?} {after:?}");
    assert_eq!(disk.read_at(6, offset_of(20)).unwrap(), b"theirs");
    assert!(efi_programs(&disk) == efi_programs_of(&other));
}

/// A medium that silently drops the writes from this offset on.
struct Failing(MemoryDisk, u64);

impl Device for Failing {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if offset < self.1 { self.0.write_at(bytes, offset) } else { Ok(()) }
    }
}

impl Medium for Failing {
    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&self, length: usize, offset: u64) -> io::Result<Vec<u8>> {
        self.0.read_at(length, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_loader_that_does_not_read_back_is_not_used() {
    let fixture = Fixture::new();
    for (limit, bios) in [(1 << 20, &fixture.old), (offset_of(12), &fixture.new)] {
        let mut disk = BootDisk::open(Failing(fixture.installed().into_medium(), limit)).unwrap();
        assert!(disk.renew_loader(&fixture.new).unwrap_err().to_string().contains("does not read back"));
        let Failing(disk, _) = disk.into_medium();
        assert!(efi_programs(&disk) == efi_programs_of(&fixture.old));
        assert!(bios_runs(&disk, &unpacked(bios, "grub-bios.zst")));
    }
}
