//! Defines a cluster's list of machines, and decides how it changes. The store holds the list. A workstation's copy only
//! tells that workstation what it has seen; no entry is ever taken from the copy.

use std::collections::{BTreeMap, BTreeSet};

use machine_control::joined::Origin;
use machine_core::cluster::Member;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::changes::{Change, Changes};

pub(super) const FORMAT: u32 = 1;

pub(super) type Entries = BTreeMap<Uuid, Entry>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct List {
    pub(super) format: u32,
    /// A number that grows with every change. Release 0.5.0 replaces a list whose number is lower than its copy's.
    pub(super) serial: u64,
    /// The id of the store that the list was written to.
    pub(super) store_id: u64,
    pub(super) machines: Entries,
    /// The machines that are no longer members, but that no administrator has deleted or released: the managers that a
    /// recovery left behind, and the machines of an interrupted `rm`.
    #[serde(default, skip_serializing_if = "Entries::is_empty")]
    pub(super) former: Entries,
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
    /// Whether the creator's keys no longer work, because another workstation has rotated them or the creator has given
    /// them up.
    pub(crate) is_disowned: bool,
    /// Public files of the machine's directory, by name.
    pub(super) files: BTreeMap<String, String>,
}

impl List {
    pub(super) fn has(&self, id: &Uuid) -> bool {
        self.machines.contains_key(id) || self.former.contains_key(id)
    }

    /// Moves the machines that the fleet has `removed` to `former`, and those that it has readmitted back. A machine that
    /// joined by itself is dropped, since there is no server to delete. A machine that boots from the network stays,
    /// because it is invited again under the same id.
    pub(super) fn follow_fleet(&mut self, removed: &BTreeSet<Uuid>) {
        self.machines.append(&mut self.former);
        let leaving = self.machines.extract_if(.., |id, it| removed.contains(id) && it.member.mac.is_none());
        self.former = leaving.filter(|(_, entry)| entry.origin.is_some()).collect();
    }

    /// Makes the `changes` that commands on this workstation have requested. `members` describes its records.
    pub(super) fn change(&mut self, changes: &Changes, members: &Entries) {
        for (id, change) in changes {
            match (change, self.machines.get_mut(id), members.get(id)) {
                (Change::Removal, ..) => {
                    self.machines.remove(id);
                    self.former.remove(id);
                }
                (Change::Entry, Some(listed), Some(entry)) if entry.may_replace(listed) => {
                    // The local name may differ, if the listed name was already taken on this workstation.
                    *listed = Entry { name: listed.name.clone(), ..entry.clone() };
                }
                (Change::Disowning, Some(listed), _) => listed.is_disowned = true,
                _ => {}
            }
        }
    }

    /// Adds the `members` that the list lacks, unless they have `left`: new machines, all machines of a cluster that
    /// has no list yet, and those that a recovered store has missed.
    pub(super) fn add_missing(&mut self, members: &Entries, left: &BTreeSet<Uuid>) {
        for (id, entry) in members.iter().filter(|(id, _)| !left.contains(id)) {
            let listed = self.machines.entry(*id).or_insert_with(|| entry.clone());
            // Until its creator lists a machine, other workstations assume that it joined by itself.
            if listed.origin.is_none() && entry.origin.is_some() {
                *listed = entry.clone();
            }
        }
    }

    /// Returns whether a member in this workstation's record has left the cluster. `seen` is the workstation's copy of
    /// the list. That the list lacks a machine which the copy has proves nothing if the store was replaced in between.
    pub(super) fn has_left(&self, id: &Uuid, member: &Member, seen: &Self, removed: &BTreeSet<Uuid>) -> bool {
        let was_listed = seen.store_id == self.store_id && seen.machines.contains_key(id);
        !self.machines.contains_key(id) && (was_listed || removed.contains(id) && member.mac.is_none())
    }
}

impl Entry {
    /// Returns false if this entry comes from a workstation that lacks something which `listed` knows.
    fn may_replace(&self, listed: &Self) -> bool {
        self.origin.is_some() == listed.origin.is_some() && (self.is_disowned || !listed.is_disowned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(letter: u8) -> Uuid {
        Uuid::from_u128(letter.to_ascii_lowercase().into())
    }

    fn ids(letters: &str) -> BTreeSet<Uuid> {
        letters.bytes().map(id).collect()
    }

    /// Builds entries from words such as `a1`, in which the letter names the machine and the digit selects its address.
    /// A capital letter marks a machine that joined by itself.
    fn entries(text: &str) -> Entries {
        let entry = |word: &str| {
            let [letter, digit] = word.as_bytes().try_into().unwrap();
            let id = id(letter);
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

    fn list(machines: &str, former: &str) -> List {
        List { store_id: 7, machines: entries(machines), former: entries(former), ..List::default() }
    }

    #[test]
    fn only_a_requested_change_replaces_or_removes_an_entry() {
        for (case, listed, members, change, expected) in [
            ("a cluster without a list", "", "a1 b2", None, "a1 b2"),
            ("a stale workstation", "a5 c3", "a1", None, "a5 c3"),
            ("two additions", "a1 b2", "a1 c3", None, "a1 b2 c3"),
            ("a removal", "a1 b2", "b2", Some(Change::Removal), "b2"),
            ("a move", "a1 b2", "a2 b9", Some(Change::Entry), "a2 b2"),
            ("the creator comes second", "A1", "a1", None, "a1"),
            ("the creator came first", "a1", "A2", Some(Change::Entry), "a1"),
        ] {
            let mut changed = list(listed, "");
            changed.change(&change.map(|change| (id(b'a'), change)).into_iter().collect(), &entries(members));
            changed.add_missing(&entries(members), &BTreeSet::new());
            assert_eq!(changed, list(expected, ""), "{case}");
        }
    }

    #[test]
    fn a_creator_whose_keys_were_replaced_cannot_list_them_again() {
        let mut listed = list("a1", "");
        listed.machines.get_mut(&id(b'a')).unwrap().is_disowned = true;
        let before = listed.clone();
        listed.change(&[(id(b'a'), Change::Entry)].into(), &entries("a2"));
        assert_eq!(listed, before);
    }

    #[test]
    fn a_removed_machine_stays_known_until_it_is_deleted_or_returns() {
        let mut listed = list("a1 b2 C3", "d4");
        listed.follow_fleet(&ids("bc"));
        assert_eq!(listed, list("a1 d4", "b2"));
        listed.change(&[(id(b'b'), Change::Removal)].into(), &Entries::new());
        assert_eq!(listed, list("a1 d4", ""));
    }

    #[test]
    fn a_machine_that_a_replaced_store_lacks_has_left_only_if_the_fleet_says_so() {
        let member = &entries("b2")[&id(b'b')].member;
        let has_left = |seen: &List, removed| list("a1", "").has_left(&id(b'b'), member, seen, &ids(removed));
        let of_former_store = List { store_id: 6, ..list("a1 b2", "") };
        assert!(has_left(&list("a1 b2", ""), "") && has_left(&of_former_store, "b"));
        assert!(!has_left(&list("a1", ""), "") && !has_left(&of_former_store, ""));
    }
}
