//! Boot disks in memory and in files: power cuts, damage, and the opinion of other programs.

mod damage;
mod formats;
mod power_cuts;

use boot_disk::{BootDisk, InstallOptions, Installation, MINIMUM_SIZE, Medium, MemoryDisk, Release};

/// Two releases.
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
}

fn install<M: Medium>(medium: M, release: &Release) -> BootDisk<M> {
    Installation::begin(medium, release, &InstallOptions::default()).unwrap().finish().unwrap()
}
