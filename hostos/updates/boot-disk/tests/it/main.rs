//! Tests boot disks in memory and in files: power cuts, damage, and compatibility with other programs.

mod damage;
mod formats;
mod loader;
mod power_cuts;

use boot_disk::{BootDisk, InstallOptions, Installation, MINIMUM_SIZE, Medium, MemoryDisk, Release};

/// Two test releases.
struct Fixture {
    dir: tempfile::TempDir,
    old: Release,
    new: Release,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["1.0.0", "2.0.0"]
            .map(|version| boot_disk::testing::release(&dir.path().join(version), version).unwrap());
        Self { dir, old, new }
    }

    fn installed(&self) -> BootDisk<MemoryDisk> {
        install(MemoryDisk::new(MINIMUM_SIZE), &self.old)
    }

    /// Returns an installed disk whose boot loader script has been altered, together with the altered script.
    fn with_other_script(&self) -> (MemoryDisk, Vec<u8>) {
        let mut disk = self.installed().into_medium();
        let (offset, _) = script(&disk);
        ext4_format::Device::write_at(&mut disk, b"# Earlier", offset).unwrap();
        let (_, text) = script(&disk);
        (disk, text)
    }
}

/// Returns the offset and content of the loader's script.
fn script(disk: &MemoryDisk) -> (u64, Vec<u8>) {
    let data = (2 << 20) + (64 << 10);
    let clusters = disk.read_at(128 << 10, data).unwrap();
    let entry = clusters.chunks(32).find(|entry| entry.starts_with(b"GRUB    CFG")).unwrap();
    let [cluster, size] = [26, 28].map(|at| u16::from_le_bytes([entry[at], entry[at + 1]]));
    let offset = data + (u64::from(cluster) - 2) * 4096;
    (offset, disk.read_at(size.into(), offset).unwrap())
}

fn install<M: Medium>(medium: M, release: &Release) -> BootDisk<M> {
    Installation::begin(medium, release, &InstallOptions::default()).unwrap().finish().unwrap()
}
