//! Allocates the UIDs of dynamic users. A UID is derived from the checksum of the user's name, unless another user has
//! that UID.
//!
//! A UID is reserved while one of the user's units runs. If the user has persistent files, the UID is reserved
//! permanently by a symlink from the UID to the name. Otherwise another unit could get the same UID, and would then own
//! those files.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use unit_file::UnitName;

const IDS: Range<u32> = 61_184..65_519;

pub(crate) struct DynamicUsers {
    links: PathBuf,
    running: BTreeMap<UnitName, (u32, String)>,
}

impl DynamicUsers {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self { links: state_dir.join("hostos/dynamic-users"), running: BTreeMap::new() }
    }

    /// Returns the UID that the user has or would get, or `None` if all UIDs are taken.
    pub(crate) fn find(&self, name: &str) -> Option<u32> {
        let stored = fs::read_dir(&self.links).into_iter().flatten().flatten().filter_map(|entry| {
            let holder = fs::read_link(entry.path()).ok()?.to_str()?.to_owned();
            Some((entry.file_name().to_str()?.parse().ok()?, holder))
        });
        let held: BTreeMap<u32, String> = stored.chain(self.running.values().cloned()).collect();
        let first = IDS.start + crc32fast::hash(name.as_bytes()) % (IDS.end - IDS.start);
        let own = held.iter().find(|(_, holder)| *holder == name).map(|(id, _)| *id);
        own.or_else(|| (first..IDS.end).chain(IDS.start..first).find(|id| !held.contains_key(id)))
    }

    /// Reserves the user's UID until the unit is released.
    pub(crate) fn acquire(&mut self, unit: &UnitName, name: &str) -> Option<u32> {
        let id = self.find(name)?;
        self.running.insert(unit.clone(), (id, name.to_owned()));
        Some(id)
    }

    /// Permanently reserves the unit's dynamic UID, if the unit has one.
    pub(crate) fn keep(&self, unit: &UnitName) -> io::Result<()> {
        let Some((id, name)) = self.running.get(unit) else { return Ok(()) };
        let link = self.links.join(id.to_string());
        if link.is_symlink() {
            return Ok(());
        }
        fs::create_dir_all(&self.links)?;
        std::os::unix::fs::symlink(name, link)
    }

    pub(crate) fn release(&mut self, unit: &UnitName) {
        self.running.remove(unit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_one_checksum_do_not_share_a_number() {
        let dir = tempfile::tempdir().unwrap();
        let unit = "a.service".parse().unwrap();
        let mut users = DynamicUsers::new(dir.path());
        let first = users.acquire(&unit, "plumless");
        assert_ne!(users.find("buckeroo"), first);
        users.release(&unit);
        assert_eq!(users.acquire(&unit, "buckeroo"), first);
        users.keep(&unit).unwrap();
        let rebooted = DynamicUsers::new(dir.path());
        assert_ne!(rebooted.find("plumless"), first);
        assert_eq!(rebooted.find("buckeroo"), first);
    }
}
