//! Tests that simulate a power cut at every write. Unsynced writes may be lost, torn between sectors, or reordered.

use std::collections::BTreeSet;
use std::io;

use boot_disk::{
    BootDisk, Content, DiskError, Extent, InstallOptions, Installation, MINIMUM_SIZE, Medium, MemoryDisk,
    Wipe, inspect,
};
use ext4_format::Device;
use hostos_api::state_format::UNFORMATTED;
use update_core::{Slot, Trial};

use crate::loader::{allocated, bios_runs, efi_programs, efi_programs_of, unpacked};
use crate::{Fixture, install, script};

/// A medium that calls `check` with each state that a power cut could leave.
struct Cutting<F> {
    current: MemoryDisk,
    durable: MemoryDisk,
    unsynced: Vec<(u64, Vec<u8>)>,
    check: F,
}

fn cutting<F: FnMut(MemoryDisk)>(disk: MemoryDisk, check: F) -> Cutting<F> {
    Cutting { current: disk.clone(), durable: disk, unsynced: Vec::new(), check }
}

impl<F: FnMut(MemoryDisk)> Device for Cutting<F> {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let half = bytes.len() / 1024 * 512;
        for (offset, part) in [(offset, &bytes[..half]), (offset + half as u64, &bytes[half..])] {
            self.unsynced.push((offset, part.to_vec()));
            self.current.write_at(part, offset)?;
            (self.check)(self.current.clone());
        }
        Ok(())
    }
}

impl<F: FnMut(MemoryDisk)> Medium for Cutting<F> {
    fn size(&self) -> u64 {
        self.current.size()
    }

    fn read_at(&self, length: usize, offset: u64) -> io::Result<Vec<u8>> {
        self.current.read_at(length, offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        // Test two cases for each unsynced write: only this write reached the disk, and only this write was lost.
        for (chosen, arrives) in (0..self.unsynced.len()).flat_map(|index| [(index, true), (index, false)]) {
            let mut disk = self.durable.clone();
            for (index, (offset, bytes)) in self.unsynced.iter().enumerate() {
                if (index == chosen) == arrives {
                    disk.write_at(bytes, *offset)?;
                }
            }
            (self.check)(disk);
        }
        self.unsynced.clear();
        self.durable = self.current.clone();
        Ok(())
    }
}

/// Returns the version that the boot loader would start from this disk. Also asserts that the other slot is either
/// complete or empty.
fn boots(disk: MemoryDisk) -> String {
    let disk = BootDisk::open(disk).unwrap();
    let slot = disk.state().unwrap().next_slot();
    let other = disk.verify(slot.other());
    assert!(matches!(other, Ok(_) | Err(DiskError::EmptySlot(_))), "{other:?}");
    disk.verify(slot).unwrap().id().version
}

#[test]
fn an_update_leaves_the_old_or_the_new_release() {
    let fixture = Fixture::new();
    let mut before = fixture.installed();
    before.write_slot(Slot::B, &fixture.old).unwrap();
    let mut booted = Vec::new();
    let mut disk = BootDisk::open(cutting(before.into_medium(), |disk| booted.push(boots(disk)))).unwrap();
    disk.write_slot(Slot::B, &fixture.new).unwrap();
    disk.change_state(|state| state.trial = Some(Trial { tries: 3, watchdog: 60 })).unwrap();
    disk.change_state(|state| (state.good, state.trial) = (Slot::B, None)).unwrap();
    assert_eq!(boots(disk.into_medium().durable), "2.0.0");
    assert!(booted.len() > 60 && booted[0] == "1.0.0", "{booted:?}");
}

#[test]
fn an_installation_leaves_a_disk_that_boots_or_may_be_installed_again() {
    let fixture = Fixture::new();
    for before in [MemoryDisk::new(MINIMUM_SIZE), fixture.installed().into_medium()] {
        let check = |disk: MemoryDisk| match inspect(&disk).unwrap() {
            Content::Blank => assert_eq!(disk.read_at(2, 510).unwrap(), [0, 0], "firmware would boot it"),
            Content::Installed => drop(boots(disk)),
            Content::Data => panic!("the next installation would refuse this disk"),
        };
        assert_eq!(boots(install(cutting(before, check), &fixture.new).into_medium().durable), "2.0.0");
    }
}

#[test]
fn the_next_boot_finishes_growing() {
    let larger = Fixture::new().installed().into_medium().enlarged(5 << 30);
    let tables_after_boot = |disk: MemoryDisk| {
        let mut disk = BootDisk::open(disk).unwrap();
        disk.adopt().unwrap();
        assert!(!disk.adopt().unwrap());
        let disk = disk.into_medium();
        [0, disk.size() - 32_768].map(|offset| disk.read_at(32_768, offset).unwrap())
    };
    let expected = tables_after_boot(larger.clone());
    let medium = cutting(larger, |disk| assert!(tables_after_boot(disk) == expected));
    assert!(BootDisk::open(medium).unwrap().adopt().unwrap());
}

#[test]
fn renewing_the_script_leaves_the_old_or_the_new_one() {
    let (before, old) = Fixture::new().with_other_script();
    let new = include_bytes!("../../src/grub.cfg");
    let mut seen = Vec::new();
    let mut disk = BootDisk::open(cutting(before, |disk| seen.push(script(&disk).1))).unwrap();
    assert!(disk.renew_script().unwrap());
    assert!(!disk.renew_script().unwrap());
    assert_eq!(script(&disk.into_medium().durable).1, new);
    assert!(seen[0] == old && seen.iter().all(|script| *script == old || script == new));
}

#[test]
fn renewing_the_loader_leaves_one_that_boots_and_a_later_boot_finishes() {
    let fixture = Fixture::new();
    let later = boot_disk::testing::release(&fixture.dir.path().join("later"), "3.0.0").unwrap();
    let releases = [&fixture.old, &fixture.new, &later];
    let efi = releases.map(efi_programs_of);
    let bios = releases
        .map(|release| ["grub-bios.zst", "grub-bios-interim.zst"].map(|name| unpacked(release, name)));
    let before = fixture.installed().into_medium();
    // Returns which of those loaders BIOS and UEFI would run. shim and GRUB must be of one release.
    let loaders = |disk: &MemoryDisk| {
        assert!(
            disk.read_at(1024, 440).unwrap() == before.read_at(1024, 440).unwrap(),
            "the partitions changed"
        );
        assert!(script(disk) == script(&before), "the script changed");
        let by_bios = bios.as_flattened().iter().position(|file| bios_runs(disk, file));
        let programs = efi_programs(disk);
        (by_bios.expect("BIOS"), efi.iter().position(|pair| *pair == programs).expect("UEFI"))
    };
    let mut seen = BTreeSet::new();
    let after_cut = |disk: MemoryDisk| {
        // Once for each combination, the power fails again while a later release tries its own loader.
        if seen.insert(loaders(&disk)) {
            assert_eq!(boots(disk.clone()), "1.0.0");
            let again = cutting(disk.clone(), |disk| _ = loaders(&disk));
            assert!(BootDisk::open(again).unwrap().renew_loader(&later).unwrap());
        }
        let mut disk = BootDisk::open(disk).unwrap();
        disk.renew_loader(&later).unwrap();
        let disk = disk.into_medium();
        assert_eq!(loaders(&disk), (4, 2));
        assert_eq!(allocated(&disk).len(), allocated(&before).len(), "clusters are lost");
    };
    let mut disk = BootDisk::open(cutting(before.clone(), after_cut)).unwrap();
    assert!(disk.renew_loader(&fixture.new).unwrap());
    assert!(!disk.renew_loader(&fixture.new).unwrap());
    assert_eq!(loaders(&disk.into_medium().durable), (2, 1));
    assert_eq!(seen, [(0, 0), (3, 0), (2, 0), (2, 1)].into());
}

#[test]
fn a_reset_happens_whole_or_not_at_all() {
    let options = InstallOptions { config: Some(b"old secret".to_vec()), ..InstallOptions::default() };
    let installation = Installation::begin(MemoryDisk::new(MINIMUM_SIZE), &Fixture::new().old, &options);
    let mut before = installation.unwrap().finish().unwrap().into_medium();
    let state = Extent::of_state(MINIMUM_SIZE).start;
    before.write_at(&[1; 4096], state).unwrap();
    let mut outcomes = Vec::new();
    let next_boot = |disk: MemoryDisk| {
        let mut disk = BootDisk::open(disk).unwrap();
        if disk.requested_wipe().unwrap() == Some(Wipe::Reset) {
            disk.reset().unwrap();
        }
        let config = disk.config().unwrap().unwrap();
        let block = disk.into_medium().read_at(4096, state).unwrap();
        let is_reset = block.starts_with(UNFORMATTED) && !block.contains(&1) && config == b"new";
        assert!(is_reset || block == [1; 4096]);
        outcomes.push(is_reset);
    };
    let mut disk = BootDisk::open(cutting(before, next_boot)).unwrap();
    disk.request_reset(b"new").unwrap();
    disk.reset().unwrap();
    assert_eq!(disk.requested_wipe().unwrap(), None);
    let boot_partition = disk.into_medium().durable.read_at(1 << 20, 2 << 20).unwrap();
    assert!(!String::from_utf8_lossy(&boot_partition).contains("old secret"));
    assert_eq!((outcomes.first(), outcomes.last()), (Some(&false), Some(&true)));
}

#[test]
fn an_applied_config_leaves_no_trace_but_a_requested_reset_keeps_its_own() {
    let options = InstallOptions { config: Some(b"first secret".to_vec()), ..InstallOptions::default() };
    let installation = Installation::begin(MemoryDisk::new(MINIMUM_SIZE), &Fixture::new().old, &options);
    let mut disk = installation.unwrap().finish().unwrap();
    disk.forget_config().unwrap();
    assert_eq!(disk.config().unwrap(), None);
    disk.request_reset(b"second secret").unwrap();
    disk.forget_config().unwrap();
    disk.reset().unwrap();
    assert_eq!(disk.config().unwrap().unwrap(), b"second secret");
    disk.forget_config().unwrap();
    let boot_partition = disk.into_medium().read_at(1 << 20, 2 << 20).unwrap();
    let text = String::from_utf8_lossy(&boot_partition);
    assert!(!text.contains("first secret") && !text.contains("second secret"));
}
