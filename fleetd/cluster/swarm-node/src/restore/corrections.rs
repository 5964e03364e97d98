//! Corrects a backup so that restoring it rolls back the user's data, but not who belongs to the cluster. Otherwise a
//! removed machine or user would be admitted again, and a replaced token or CA would be valid again.
//!
//! [`Admissions::corrected`] decides without any I/O. Where the present state is unknown, it errs on the side of asking
//! for new credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use access_core::users::{self, Users};
use backup_core::{SETTINGS_KEY, UPLOADER_KEY};
use fleet_join::{Issued, Member, MemberRole};
use kv_snapshot::Snapshot;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::keys::{
    self, FORGOTTEN_VOLUMES, HOMES, MACHINE_REPORTS, MEMBERS, NODES, REPLICATED, REVOKED, Rule, VOLUMES,
};
use super::{Origin, Testimony};
use crate::cluster::{MANAGERS, RECORD, ROLES, ROOTS};
use crate::record::Record;

/// How long a certificate stays revoked if its expiry is unknown, in seconds.
const LONGEST_LIFE: i64 = 20 * 365 * 86_400;

/// The keys of a store that say who belongs to the cluster, with their values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Admissions {
    entries: BTreeMap<String, String>,
}

/// The cluster as it is before the restore.
#[derive(Default)]
#[non_exhaustive]
pub struct Present {
    /// The keys of the newest store that could be read. They are empty if none could.
    pub admissions: Admissions,
    /// What the managers know apart from their stores.
    pub testimonies: Vec<Testimony>,
    /// Further users that are known to be removed, by id.
    pub removed_users: BTreeSet<String>,
    /// Further certificates that are known to be revoked.
    pub revoked: Vec<Issued>,
    /// The ids of the machines that the workstation knows as members.
    pub machines: BTreeSet<String>,
    /// The ids of the machines that the operation removes.
    pub lost: BTreeSet<String>,
    /// The certificate of the cluster's CA, in PEM.
    pub ca: String,
    /// The time, in seconds since 1970.
    pub now: i64,
}

/// The result of [`Admissions::corrected`].
#[non_exhaustive]
pub struct Corrected {
    /// The keys that the new store begins with.
    pub admissions: Admissions,
    /// The names of the backup's users who need a new token, because they may have been removed.
    pub suspended_users: Vec<String>,
}

impl Admissions {
    /// Reads the keys from a snapshot.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged.
    pub fn of(snapshot: &Snapshot) -> io::Result<Self> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut entries = BTreeMap::new();
        for (prefix, _) in keys::TABLE {
            entries.extend(snapshot.get_prefix(prefix)?.iter().map(|it| (text(&it.key), text(&it.value))));
        }
        Ok(Self { entries })
    }

    /// Changes a snapshot that has the keys `before` so that it has these keys.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged.
    pub fn write(&self, snapshot: &mut Snapshot, before: &Self) -> io::Result<()> {
        for key in before.entries.keys().filter(|key| !self.entries.contains_key(*key)) {
            snapshot.delete(key.clone())?;
        }
        for (key, value) in self.entries.iter().filter(|(key, value)| before.entries.get(*key) != Some(value))
        {
            snapshot.put(key.clone(), value.clone())?;
        }
        Ok(())
    }

    /// Returns the keys of a store that is restored from a backup with these keys. The swarm's record is still the
    /// backup's: only the holder of the CAs' keys can choose it, with [`Self::set_record`].
    #[must_use]
    pub fn corrected(&self, present: &Present) -> Corrected {
        let stored = &present.admissions;
        let mut next = self.clone();
        next.entries.retain(|key, _| keys::rule(key) != Rule::Present);
        let kept = stored.entries.iter().filter(|(key, _)| keys::rule(key) != Rule::Backup);
        next.entries.extend(kept.map(|(key, value)| (key.clone(), value.clone())));
        if let Some(Value::Object(mut list)) = next.get(keys::MACHINE_LIST) {
            list.insert("store_id".into(), keys::CARRIED_OVER.into());
            next.entries.insert(keys::MACHINE_LIST.into(), Value::Object(list).to_string());
        }
        let is_of_another_ca = self.record().is_some_and(|record| !record.roots().contains(&present.ca));
        if !stored.entries.is_empty() || is_of_another_ca {
            // A restore must not bring back a replaced key, or let a copy of a cluster upload backups under the
            // original's name.
            next.copy(stored, SETTINGS_KEY);
            next.copy(stored, UPLOADER_KEY);
        }
        if self.is_same_swarm(stored) {
            next.keep_volumes(stored);
        }
        // A transfer of the backup's time has ended since, or has lost its machines.
        for id in self.below(VOLUMES).filter(|id| !stored.has(VOLUMES, id)) {
            let key = format!("{VOLUMES}{id}");
            if let Some(Value::Object(mut volume)) = next.get(&key) {
                volume.remove("transfer");
                next.entries.insert(key, Value::Object(volume).to_string());
            }
        }
        next.keep_roles(stored);
        next.keep_removals(self, present);
        let suspended_users = next.keep_revocations(present);
        Corrected { admissions: next, suspended_users }
    }

    /// Returns the swarm's record.
    #[must_use]
    pub fn record(&self) -> Option<Record> {
        self.get(RECORD)
    }

    /// Returns the [links](crate::data_keys) to former data keys.
    #[must_use]
    pub fn key_links(&self) -> Vec<String> {
        let links = self.entries.iter().filter(|(key, _)| key.starts_with(crate::data_keys::LINKS));
        links.map(|(_, link)| link.clone()).collect()
    }

    /// Returns whether both stores are of one swarm. They are not if the cluster has got new machines since a backup.
    #[must_use]
    pub fn is_same_swarm(&self, other: &Self) -> bool {
        self.record().zip(other.record()).is_some_and(|(own, other)| own.swarm.id == other.swarm.id)
    }

    /// Replaces the swarm's record. Without one, the managers write a new record.
    pub fn set_record(&mut self, record: Option<&Record>) {
        self.entries.remove(RECORD);
        self.entries.remove(ROOTS);
        if let Some(record) = record {
            self.entries.insert(RECORD.into(), json!(record).to_string());
            self.entries.insert(ROOTS.into(), json!(record.roots()).to_string());
        }
    }

    /// Returns the operation that started the store.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        self.get(keys::ORIGIN)
    }

    /// Records the operation that starts the store.
    pub fn set_origin(&mut self, origin: &Origin) {
        self.entries.insert(keys::ORIGIN.into(), json!(origin).to_string());
    }

    /// Returns the users.
    #[must_use]
    pub fn users(&self) -> Users {
        self.get(users::KEY).unwrap_or_default()
    }

    /// Returns the serial numbers that a revocation list must name at the time `now`.
    #[must_use]
    pub fn revoked_serials(&self, now: i64) -> Vec<String> {
        let revoked =
            self.below(REVOKED).filter_map(|serial| self.get::<Issued>(&format!("{REVOKED}{serial}")));
        let mut serials = self.users().removed;
        serials.extend(revoked.filter(|it| it.valid_until > now).map(|it| it.serial));
        Vec::from_iter(serials)
    }

    /// Returns whether any certificate was issued to an application.
    #[must_use]
    pub fn has_applications(&self) -> bool {
        self.below(keys::APPLICATIONS).next().is_some()
    }

    /// Returns the key prefixes for which applications have got certificates.
    #[must_use]
    pub fn application_prefixes(&self) -> Vec<String> {
        let prefix = |serial| {
            let record: Value = self.get(&format!("{}{serial}", keys::APPLICATIONS))?;
            record["prefix"].as_str().map(str::to_owned)
        };
        Vec::from_iter(BTreeSet::from_iter(self.below(keys::APPLICATIONS).filter_map(prefix)))
    }

    /// Returns whether the machine `id` belongs to the cluster.
    #[must_use]
    pub fn is_member(&self, id: &str) -> bool {
        (self.has(MEMBERS, id) || self.has(NODES, id)) && !self.is_removed(id)
    }

    /// Returns whether the machine `id` was removed from the cluster.
    #[must_use]
    pub fn is_removed(&self, id: &str) -> bool {
        self.entries.contains_key(&keys::removal_mark(id))
    }

    /// Returns whether the machine `id` is known to be a worker, by its assigned role or else by its certificate.
    #[must_use]
    pub fn is_worker(&self, id: &str) -> bool {
        let certified = || self.get::<Member>(&format!("{MEMBERS}{id}")).map(|member| member.role);
        self.get(&format!("{ROLES}{id}")).or_else(certified) == Some(MemberRole::Worker)
    }

    /// Returns the ids of the managers that are not among `machines`.
    pub fn managers_besides<'a>(&'a self, machines: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
        self.below(MANAGERS).filter(|id| !machines.contains(*id) && !self.is_worker(id))
    }

    /// Keeps what the present store says about volumes. They are not restored with the store, so they are still there.
    fn keep_volumes(&mut self, stored: &Self) {
        let is_inventory = |key: &&str| {
            key.split_once('/').is_some_and(|(_, record)| record == "volumes" || record.starts_with("copy/"))
        };
        for key in stored.below(MACHINE_REPORTS).filter(is_inventory) {
            self.copy(stored, &format!("{MACHINE_REPORTS}{key}"));
        }
        // A volume that was removed since the backup keeps its record, so that its services wait instead of starting
        // empty, unless another volume has its name now.
        let name = |text: &str| serde_json::from_str::<Value>(text).ok().map(|volume| volume["name"].clone());
        let present =
            stored.entries.iter().filter(|(key, _)| key.starts_with(VOLUMES) || key.starts_with(REPLICATED));
        let names: Vec<_> = present.filter_map(|(_, text)| name(text)).collect();
        let is_name_free = |text: &str| name(text).is_none_or(|it| !names.contains(&it));
        self.entries.retain(|key, text| match (key.strip_prefix(VOLUMES), key.strip_prefix(REPLICATED)) {
            (Some(id), _) => !stored.has(FORGOTTEN_VOLUMES, id) && is_name_free(text),
            (_, Some(id)) => stored.has(REPLICATED, id) || is_name_free(text),
            (None, None) => !key.starts_with(FORGOTTEN_VOLUMES),
        });
        for prefix in [HOMES, VOLUMES, FORGOTTEN_VOLUMES] {
            stored.below(prefix).for_each(|name| self.copy(stored, &format!("{prefix}{name}")));
        }
    }

    /// Keeps the promotions and demotions since the backup, and the labels of nodes that the backup has never seen.
    fn keep_roles(&mut self, stored: &Self) {
        // A manager that has left and returned as a worker has no assigned role.
        let returned = self.below(MANAGERS).filter(|id| stored.has(NODES, id) && !stored.has(MANAGERS, id));
        let changed: Vec<String> = stored.below(ROLES).chain(returned).map(str::to_owned).collect();
        for id in stored.below(NODES) {
            if !self.has(NODES, id) && !self.is_removed(id) {
                self.copy(stored, &format!("{NODES}{id}"));
            }
        }
        for id in changed {
            self.copy(stored, &format!("{ROLES}{id}"));
            self.copy(stored, &format!("{MANAGERS}{id}"));
            if let Some(node) = stored.get::<Value>(&format!("{NODES}{id}")) {
                self.set_node_role(&id, node["spec"]["Role"].clone());
            }
        }
    }

    /// Removes the machines of the backup that are not members now, and readmits those that have joined again.
    fn keep_removals(&mut self, backup: &Self, present: &Present) {
        let stored = &present.admissions;
        // A manager that the workstation does not know gets no new store, and would go on serving the old one.
        let unknown = stored.managers_besides(&present.machines);
        let lost: BTreeSet<&str> = present.lost.iter().map(String::as_str).chain(unknown).collect();
        let is_member = |id: &str| {
            let is_known = stored.has(MEMBERS, id) || present.machines.contains(id);
            is_known && !stored.is_removed(id) && !lost.contains(id)
        };
        self.entries.retain(|key, _| !keys::removed_id(key).is_some_and(is_member));
        let marks = stored.entries.iter().filter(|(key, _)| keys::removed_id(key).is_some());
        self.entries.extend(marks.map(|(key, value)| (key.clone(), value.clone())));

        // A node that has left stays in the list of nodes until `docker node rm`.
        let unlisted = backup.below(MEMBERS).chain(backup.below(NODES)).filter(|id| !stored.has(NODES, id));
        let marked = backup.below(MEMBERS).filter(|id| stored.is_removed(id));
        let candidates: BTreeSet<&str> =
            backup.below(MANAGERS).chain(unlisted).chain(marked).chain(lost.iter().copied()).collect();
        for id in candidates.into_iter().filter(|id| !is_member(id)) {
            let records = [backup, stored].map(|keys| keys.get::<Member>(&format!("{MEMBERS}{id}")));
            for issued in records.into_iter().flatten().flat_map(|member| member.certificates) {
                self.revoke(issued);
            }
            // Its entry as a manager must go too. A new machine may have its address, and would otherwise lose its vote
            // when the leader forgets the former machine.
            self.entries.retain(|key, _| !keys::belongs_to(key, id));
            self.entries.insert(keys::removal_mark(id), "removed".into());
            self.set_node_role(id, json!(swarm_api::NodeRole::Worker));
        }
    }

    /// Adds the revocations and the users that any source knows, and returns the names of the suspended users.
    fn keep_revocations(&mut self, present: &Present) -> Vec<String> {
        let mut known = present.admissions.users();
        let mut witnessed = Users::default();
        witnessed.removed.clone_from(&present.removed_users);
        let mut serials = BTreeSet::new();
        for testimony in &present.testimonies {
            known.merge(&testimony.users);
            serials.extend(testimony.revoked_serials());
        }
        witnessed.removed.extend(serials.extract_if(.., |serial| users::is_id(serial)));
        known.merge(&witnessed);

        present.revoked.iter().for_each(|issued| self.revoke(issued.clone()));
        for serial in serials {
            self.revoke(Issued { serial, valid_until: present.now + LONGEST_LIFE });
        }
        let backup = self.users();
        // Managers of earlier releases know of a removed user only as a revoked certificate.
        for (id, user) in backup.present.iter().filter(|(id, _)| known.removed.contains(*id)) {
            self.revoke(Issued { serial: id.clone(), valid_until: user.valid_until });
        }
        let mut names = Vec::new();
        for (serial, user) in known.merge_backup(&backup, present.now) {
            self.revoke(Issued { serial, valid_until: user.valid_until });
            names.push(user.terms.name);
        }
        if !known.is_unused() {
            self.entries.insert(users::KEY.into(), json!(known).to_string());
        }
        names.sort();
        names
    }

    fn revoke(&mut self, issued: Issued) {
        self.entries
            .entry(format!("{REVOKED}{}", issued.serial))
            .or_insert_with(|| json!(issued).to_string());
    }

    fn set_node_role(&mut self, id: &str, role: Value) {
        let key = format!("{NODES}{id}");
        let Some(mut node) = self.get::<Value>(&key) else { return };
        if let Some(stored) = node.pointer_mut("/spec/Role").filter(|stored| **stored != role) {
            *stored = role;
            self.entries.insert(key, node.to_string());
        }
    }

    /// Gives `key` the value that it has in `other`, or deletes it.
    fn copy(&mut self, other: &Self, key: &str) {
        match other.entries.get(key) {
            Some(value) => self.entries.insert(key.to_owned(), value.clone()),
            None => self.entries.remove(key),
        };
    }

    fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.entries.get(key)?).ok()
    }

    fn has(&self, prefix: &str, id: &str) -> bool {
        self.entries.contains_key(&format!("{prefix}{id}"))
    }

    fn below(&self, prefix: &'static str) -> impl Iterator<Item = &str> {
        self.entries.keys().filter_map(move |key| key.strip_prefix(prefix))
    }
}

#[cfg(test)]
mod tests;
