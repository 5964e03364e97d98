//! Tests with damaged releases, damaged slots, and disks that already hold data.

use std::fs;

use boot_disk::{BootDisk, Content, DiskError, Extent, MINIMUM_SIZE, MemoryDisk, Release, inspect};
use ext4_format::Device as _;
use update_core::Slot;

use crate::Fixture;

#[test]
fn a_damaged_release_never_becomes_a_slot() {
    let fixture = Fixture::new();
    let kernel = fixture.new.dir().join("vmlinuz");
    let size = fs::read(&kernel).unwrap().len();
    for size in [size, size - 1] {
        fs::write(&kernel, vec![1; size]).unwrap();
        let mut disk = fixture.installed();
        assert!(
            matches!(disk.write_slot(Slot::B, &fixture.new), Err(DiskError::Damaged(path)) if path == kernel)
        );
        assert!(matches!(disk.release(Slot::B), Err(DiskError::EmptySlot(_))));
    }
}

#[test]
fn a_changed_byte_in_a_slot_is_found() {
    let mut medium = Fixture::new().installed().into_medium();
    medium.write_at(b"!", Extent::of_slot(Slot::A).start + 200_000).unwrap();
    assert!(matches!(
        BootDisk::open(medium).unwrap().verify(Slot::A),
        Err(DiskError::DamagedSlot(_, "root"))
    ));
}

#[test]
fn a_release_that_does_not_fit_leaves_the_slot_as_it_was() {
    let fixture = Fixture::new();
    let mut manifest = fixture.new.manifest().clone();
    manifest.files.get_mut("vmlinuz").unwrap().size = 256 << 20;
    let huge = Release::new(fixture.new.dir(), serde_json::to_vec(&manifest).unwrap()).unwrap();
    let mut disk = fixture.installed();
    assert!(matches!(disk.write_slot(Slot::A, &huge), Err(DiskError::TooLarge(_))));
    assert_eq!(disk.verify(Slot::A).unwrap().id(), fixture.old.id());
}

#[test]
fn a_signature_at_either_end_counts_as_data() {
    for offset in [510, 1080, 0x10040, MINIMUM_SIZE - 8192] {
        let mut disk = MemoryDisk::new(MINIMUM_SIZE);
        disk.write_at(&[0x55, 0xaa], offset).unwrap();
        assert_eq!(inspect(&disk).unwrap(), Content::Data);
    }
    assert!(matches!(inspect(&MemoryDisk::new(1 << 20)), Err(DiskError::TooSmall(_))));
}
