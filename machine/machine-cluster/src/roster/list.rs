//! Defines a cluster's machine list, and merges a workstation's changes into the list. Both the store and the local
//! cache hold a copy.

use std::collections::BTreeMap;

use machine_control::joined::Origin;
use machine_core::cluster::Member;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use swarm_node::restore::keys::CARRIED_OVER;
use uuid::Uuid;

pub(super) const FORMAT: u32 = 1;

pub(super) type Entries = BTreeMap<Uuid, Entry>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct List {
    pub(super) format: u32,
    /// The number of changes to `machines` so far.
    pub(super) serial: u64,
    /// The id of the store that the list was written to. If the list is found in a store with another id, it was
    /// restored from a backup, unless the id is [`CARRIED_OVER`].
    pub(super) store_id: u64,
    pub(super) machines: Entries,
}

/// The information that other workstations need about a machine. Workers can read it, so it contains no secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: MachineName,
    /// The id in the machine's certificate.
    pub(super) id: String,
    pub(super) member: Member,
    /// How the machine's creator reaches it, or `None` for a machine that joined by itself.
    pub(super) origin: Option<Origin>,
    /// The public key of the login key pair in the storage path that created the machine.
    pub(crate) login_key: Option<String>,
    /// Whether the storage path that created the machine has had a copy of the machine's private ssh host key. If so, a
    /// rotation must replace that key.
    pub(crate) is_host_key_copied: bool,
    /// Whether another workstation has rotated the machine's keys, so that the creator's keys no longer work.
    pub(crate) is_disowned: bool,
    /// Public files of the machine's directory, by name.
    pub(super) files: BTreeMap<String, String>,
}

/// What a workstation remembers of its last exchange with the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Cache {
    pub(super) list: List,
    /// The workstation's own records as they were at the last sync. A sync publishes only what has changed since then,
    /// so that a workstation with stale records does not undo another workstation's changes.
    pub(super) local: Entries,
}

impl List {
    /// Chooses between the stored list and the cached list. The stored list wins, unless a restore has rolled it back
    /// or replaced it with another cluster's list.
    pub(super) fn newest(stored: Option<&Self>, cached: Option<&Self>, store_id: u64) -> Self {
        let is_of_a_backup = |list: &Self| ![store_id, CARRIED_OVER].contains(&list.store_id);
        let newest = match (stored, cached) {
            (Some(stored), Some(cached)) if is_of_a_backup(stored) || stored.serial < cached.serial => {
                Some(cached)
            }
            _ => stored.or(cached),
        };
        Self { format: FORMAT, store_id, ..newest.cloned().unwrap_or_default() }
    }

    /// Applies what has changed on this workstation from `before` to `now`.
    pub(super) fn apply(&mut self, before: &Entries, now: &Entries) {
        let former = self.machines.clone();
        self.machines.retain(|id, _| now.contains_key(id) || !before.contains_key(id));
        for (id, entry) in now.iter().filter(|(id, entry)| before.get(id) != Some(entry)) {
            let is_new_here = !before.contains_key(id);
            match self.machines.get_mut(id) {
                None if is_new_here => drop(self.machines.insert(*id, entry.clone())),
                // Until the workstation that created a machine lists it, other workstations assume that the machine
                // joined by itself. The creator's entry replaces theirs.
                Some(listed) if listed.origin.is_none() && entry.origin.is_some() => *listed = entry.clone(),
                Some(listed) if !is_new_here && listed.origin.is_some() == entry.origin.is_some() => {
                    // Keep the listed name. The local name may differ, if the listed name was already taken on this
                    // workstation.
                    *listed = Entry { name: listed.name.clone(), ..entry.clone() };
                }
                None | Some(_) => {}
            }
        }
        self.serial += u64::from(self.machines != former);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds entries from words such as `a1`, in which the letter names the machine and the digit selects its address.
    /// A capital letter marks a machine that joined by itself.
    fn entries(text: &str) -> Entries {
        let entry = |word: &str| {
            let [letter, digit] = word.as_bytes().try_into().unwrap();
            let id = Uuid::from_u128(u8::to_ascii_lowercase(&letter).into());
            let address = [192, 0, 2, digit].into();
            let entry = Entry {
                name: word[..1].parse().unwrap(),
                id: id.simple().to_string(),
                member: Member {
                    address,
                    machine: Some(id),
                    founder: false,
                    complete: true,
                    worker: false,
                    mac: None,
                },
                origin: letter.is_ascii_lowercase().then(Origin::default),
                login_key: None,
                is_host_key_copied: false,
                is_disowned: false,
                files: BTreeMap::new(),
            };
            (id, entry)
        };
        text.split_whitespace().map(entry).collect()
    }

    fn list(serial: u64, store_id: u64, machines: &str) -> List {
        List { format: FORMAT, serial, store_id, machines: entries(machines) }
    }

    #[test]
    fn a_workstation_changes_only_what_has_changed_there() {
        for (case, listed, before, now, expected) in [
            ("migration", "", "", "a1 b2", "a1 b2"),
            ("a stale workstation", "a5 c3", "a1 b2", "a1 b2", "a5 c3"),
            ("a stale copy without a cache", "a5", "", "a1", "a5"),
            ("two additions", "a1 b2", "a1", "a1 c3", "a1 b2 c3"),
            ("a removal beside an addition", "a1 b2 c3", "a1 b2", "a1", "a1 c3"),
            ("a move", "a1", "a1", "a2", "a2"),
            ("the move of a removed machine", "a1", "a1 b2", "a1 b3", "a1"),
            ("the creator comes second", "A1", "", "a1", "a1"),
            ("the creator came first", "a1", "A1", "A2", "a1"),
        ] {
            let mut changed = list(1, 7, listed);
            changed.apply(&entries(before), &entries(now));
            assert_eq!(changed, list(1 + u64::from(listed != expected), 7, expected), "{case}");
        }
    }

    #[test]
    fn a_restore_does_not_set_the_list_back() {
        let cached = list(5, 7, "a1 c3");
        let older = list(2, 7, "a1 b2");
        let of_another_cluster = list(90, 3, "x1");
        let from_a_stale_cache = List::newest(Some(&older), Some(&list(3, 7, "a1")), 8);
        for restored in [None, Some(&older), Some(&of_another_cluster), Some(&from_a_stale_cache)] {
            assert_eq!(List::newest(restored, Some(&cached), 8), list(5, 8, "a1 c3"));
        }
        let later = list(6, 8, "c3");
        assert_eq!(List::newest(Some(&list(6, CARRIED_OVER, "c3")), Some(&cached), 8), later);
        assert_eq!(List::newest(Some(&later), Some(&cached), 8), later);
    }
}
