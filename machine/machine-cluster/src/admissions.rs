//! A cluster's membership data, which a restore must not roll back. Otherwise a machine that was removed since the
//! backup would be admitted again, and a replaced token would be valid again. The audit log is preserved too.

use std::collections::{BTreeMap, BTreeSet};

use access_core::audit::PREFIX as AUDIT;
use backup_core::{SETTINGS_KEY as BACKUPS, UPLOADER_KEY as UPLOADER};
use kv_client::pb::{RangeRequest, RequestOp};
use kv_client::{Client, Txn, op, prefix_end};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_node::record::Record;

use crate::keyring::{Keyring, Secrets};

const JOIN: &str = "/_coreos.com/fleet/join/";
const MEMBERS: &str = "/_coreos.com/fleet/join/member/";
pub(crate) const INVITATIONS: &str = "/_coreos.com/fleet/join/invitation/";
/// The key prefix that marks a machine as only a worker. A restore keeps the current marks and drops the backup's
/// marks, because a machine may have been promoted since the backup.
const ONLY_WORKERS: &str = "/_coreos.com/fleet/join/only-worker/";
const SETTINGS: &str = "/_coreos.com/fleet/setting/";
const RECORD: &str = "/_rmachine/cluster/record";
const PUBLIC: &str = "/_rmachine/cluster/public/";
const ROOTS: &str = "/_rmachine/cluster/public/roots";
const MANAGERS: &str = "/_rmachine/cluster/public/manager/";
const ROLES: &str = "/_rmachine/cluster/public/role/";
const REPORTS: &str = "/_rmachine/cluster/report/";
const NODES: &str = "/_rmachine/swarm/state/node/";
/// The keys that restrict workers. A restore keeps these restrictions.
const HARDENING: [&str; 2] = [swarm_node::rules::CONFINED_WORKERS, crate::hardening::CLOSED_PREFIXES];
/// The maximum number of operations in one transaction. etcd allows 128.
const OPS_PER_TXN: usize = 100;

/// The store keys that describe membership, with their values.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Admissions {
    entries: BTreeMap<String, String>,
}

/// The changes that make a restored store match the current machines.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Corrections {
    /// The values to write, by key. `None` deletes the key.
    writes: BTreeMap<String, Option<String>>,
    /// The ids of the backup's machines that are no longer in the cluster.
    pub(crate) former_machines: Vec<String>,
    /// Whether the backup was taken under another CA, and none of the cluster's former CAs could decrypt its secrets.
    pub(crate) has_other_ca: bool,
}

impl Admissions {
    /// Reads the membership keys from one member, without needing a quorum.
    pub(crate) async fn read(client: &Client) -> kv_client::Result<Self> {
        let mut keys = BTreeMap::new();
        for prefix in [JOIN, SETTINGS, RECORD, PUBLIC, REPORTS, NODES, AUDIT, BACKUPS, UPLOADER]
            .into_iter()
            .chain(HARDENING)
        {
            let range_end = prefix_end(prefix.as_bytes());
            let request =
                RangeRequest { key: prefix.into(), range_end, serializable: true, ..Default::default() };
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            keys.extend(client.range(request).await?.kvs.iter().map(|it| (text(&it.key), text(&it.value))));
        }
        keys.retain(|key, _| !key.starts_with(SETTINGS) || removed_id(key).is_some());
        Ok(Self { entries: keys })
    }

    /// Computes the corrections for a restored store. `self` is the state before the restore, `machines` lists the ids
    /// in rmachine's record, and `ca` is the cluster's CA in PEM.
    pub(crate) fn corrections(&self, restored: &Self, machines: &[String], ca: &str) -> Corrections {
        let present: BTreeSet<&str> =
            self.below(MEMBERS).chain(machines.iter().map(String::as_str)).collect();
        let mut writes = BTreeMap::new();
        for key in restored.entries.keys() {
            let is_readmitted = removed_id(key).is_some_and(|id| present.contains(id));
            let is_removed = key
                .strip_prefix(MEMBERS)
                .is_some_and(|id| self.entries.keys().any(|it| removed_id(it) == Some(id)));
            if is_readmitted || is_removed || key.starts_with(INVITATIONS) || key.starts_with(ONLY_WORKERS) {
                writes.insert(key.clone(), None);
            }
        }
        // The first base64 line of a PEM certificate contains the serial number, so it identifies the CA.
        let has_ca = |roots: &String| ca.lines().nth(1).is_some_and(|line| roots.contains(line));
        // If the backup was taken during a CA rotation and its roots include the current CA, let the rotation finish
        // again, because nodes may have begun to follow it.
        let has_same_ca = restored.entries.get(ROOTS).map(has_ca);
        if has_same_ca != Some(true) {
            // Keep the current record and roots. If there is no current record, the managers write a new one.
            writes.extend([RECORD, ROOTS].map(|key| (key.to_owned(), self.entries.get(key).cloned())));
        }
        let kept = self
            .entries
            .iter()
            .filter(|(key, _)| [JOIN, SETTINGS, AUDIT].iter().any(|it| key.starts_with(it)));
        writes.extend(kept.map(|(key, value)| (key.clone(), Some(value.clone()))));
        let closed = self.entries.keys().filter(|key| HARDENING.iter().any(|prefix| key.starts_with(prefix)));
        writes.extend(closed.map(|key| (key.clone(), Some(String::new()))));
        if has_same_ca == Some(false) {
            // Nodes that the backup has never seen keep their labels.
            for id in self.below(NODES) {
                let key = format!("{NODES}{id}");
                if !restored.entries.contains_key(&key)
                    && !restored.entries.contains_key(&format!("{SETTINGS}{id}/removed"))
                {
                    writes.insert(key.clone(), self.entries.get(&key).cloned());
                }
            }
        }
        writes.extend(self.present_roles(restored));
        let mut former_machines: Vec<String> =
            restored.below(MANAGERS).filter(|id| !present.contains(id)).map(str::to_owned).collect();
        if has_same_ca == Some(false) && !self.entries.is_empty() {
            // The backup may come from another cluster. Its workers would count as lost, and would block new workers
            // from using their names.
            let mut others: BTreeSet<&str> = restored.below(MEMBERS).chain(restored.below(NODES)).collect();
            for id in self.below(NODES).chain(restored.below(MANAGERS)) {
                others.remove(id);
            }
            former_machines.extend(others.difference(&present).map(|id| (*id).to_owned()));
        }
        for id in &former_machines {
            // A new machine may have the former machine's address, and would then lose its vote when the former machine
            // is removed.
            writes.extend([MANAGERS, ROLES].map(|prefix| (format!("{prefix}{id}"), None)));
        }
        if !self.entries.is_empty() || has_same_ca == Some(false) {
            // Keep the current backup settings. A restore must not bring back a replaced key, or let a copy of a
            // cluster upload backups under the original's name.
            writes.extend([BACKUPS, UPLOADER].map(|key| (key.to_owned(), self.entries.get(key).cloned())));
        }
        writes.retain(|key, value| restored.entries.get(key) != value.as_ref());
        Corrections { writes, former_machines, has_other_ca: has_same_ca == Some(false) }
    }

    /// Returns the writes that keep a restore from undoing promotions and demotions made since the backup.
    ///
    /// The writes also preserve the nodes' current reports. A worker sends its report only once, and neither the
    /// worker's role nor the CA can be changed while that report is missing.
    fn present_roles(&self, restored: &Self) -> BTreeMap<String, Option<String>> {
        let keep = |key: String| (key.clone(), self.entries.get(&key).cloned());
        let mut writes: BTreeMap<_, _> =
            self.below(REPORTS).map(|id| keep(format!("{REPORTS}{id}"))).collect();
        // A manager that has left and returned as a worker has no assigned role.
        let has = |prefix: &str, id: &str| self.entries.contains_key(&format!("{prefix}{id}"));
        let returned = restored.below(MANAGERS).filter(|id| has(NODES, id) && !has(MANAGERS, id));
        for id in self.below(ROLES).chain(returned) {
            writes.extend([ROLES, MANAGERS].map(|prefix| keep(format!("{prefix}{id}"))));
            let key = format!("{NODES}{id}");
            let node = |keys: &Self| serde_json::from_str::<Value>(keys.entries.get(&key)?).ok();
            let Some(present) = node(self) else { continue };
            let mut node = node(restored).unwrap_or_else(|| present.clone());
            if let Some(role) = node.pointer_mut("/spec/Role") {
                *role = present["spec"]["Role"].clone();
            }
            writes.insert(key, Some(node.to_string()));
        }
        writes
    }

    pub(crate) fn record(&self) -> Option<Record> {
        serde_json::from_str(self.entries.get(RECORD)?).ok()
    }

    fn below(&self, prefix: &'static str) -> impl Iterator<Item = &str> {
        self.entries.keys().filter_map(move |key| key.strip_prefix(prefix))
    }
}

fn removed_id(key: &str) -> Option<&str> {
    key.strip_prefix(SETTINGS)?.strip_suffix("/removed").filter(|id| !id.contains('/'))
}

impl Corrections {
    /// Keeps a backup's secrets readable if the backup was taken under a former CA of the cluster.
    pub(crate) fn open_secrets(&mut self, keyring: &Keyring, before: &Admissions, restored: &Admissions) {
        if !self.has_other_ca {
            return;
        }
        let Some(backup) = restored.record() else { return };
        match keyring.open(backup, before.record().as_ref()) {
            Secrets::Unreadable => return,
            Secrets::InPresentRecord => {}
            Secrets::Resealed(record) => {
                self.writes.insert(ROOTS.into(), Some(json!(record.roots()).to_string()));
                self.writes.insert(RECORD.into(), Some(json!(record).to_string()));
            }
        }
        self.has_other_ca = false;
    }

    pub(crate) async fn write(&self, client: &Client) -> kv_client::Result<()> {
        let op = |(key, value): (&String, &Option<String>)| match value {
            Some(value) => op::put(key.clone(), value.clone()),
            None => op::delete(key.clone()),
        };
        let ops: Vec<RequestOp> = self.writes.iter().map(op).collect();
        for chunk in ops.chunks(OPS_PER_TXN) {
            client.txn(Txn::new().then(chunk.to_vec())).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CA: &str = "-----BEGIN CERTIFICATE-----\nOURS\n";

    fn keys(pairs: &[(&str, &str, &str)]) -> Admissions {
        Admissions {
            entries: pairs
                .iter()
                .map(|(prefix, rest, value)| (format!("{prefix}{rest}"), (*value).to_owned()))
                .collect(),
        }
    }

    #[test]
    fn removals_tokens_and_readmissions_since_the_backup_stay() {
        let restored = keys(&[
            (ROOTS, "", "OURS"),
            (JOIN, "token/worker", "leaked"),
            (INVITATIONS, "used", "x"),
            (ONLY_WORKERS, "promoted", ""),
            (MEMBERS, "stolen", "x"),
            (MANAGERS, "stolen", "10.0.0.2"),
            (MANAGERS, "a", "10.0.0.1"),
            (SETTINGS, "back/removed", "removed"),
        ]);
        let before = keys(&[
            (JOIN, "token/worker", "new"),
            (JOIN, "revoked/0a", "x"),
            (MEMBERS, "back", "x"),
            (SETTINGS, "stolen/removed", "removed"),
        ]);
        let corrections = before.corrections(&restored, &["a".into()], CA);
        assert_eq!(
            (corrections.former_machines, corrections.has_other_ca),
            (vec!["stolen".to_owned()], false)
        );
        let mut after = restored.entries;
        for (key, value) in corrections.writes {
            after.remove(&key);
            after.extend(value.map(|value| (key, value)));
        }
        let mut expected = before.entries;
        expected.extend(keys(&[(ROOTS, "", "OURS"), (MANAGERS, "a", "10.0.0.1")]).entries);
        assert_eq!(after, expected);
    }

    #[test]
    fn a_demotion_since_the_backup_stays() {
        let node = |name: &str, role: &str| format!(r#"{{"spec":{{"Name":"{name}","Role":"{role}"}}}}"#);
        let restored = keys(&[(MANAGERS, "a", "10.0.0.1"), (NODES, "a", &node("then", "manager"))]);
        let before =
            keys(&[(ROLES, "a", "worker"), (REPORTS, "a", "x"), (NODES, "a", &node("now", "worker"))]);
        let writes = before.corrections(&restored, &["a".into()], CA).writes;
        assert_eq!(
            [MANAGERS, ROLES, REPORTS, NODES].map(|prefix| writes[&format!("{prefix}a")].as_deref()),
            [None, Some("worker"), Some("x"), Some(&*node("then", "worker"))]
        );
    }

    #[test]
    fn the_settings_of_backups_stay_unless_they_are_unknown() {
        let restored = keys(&[(BACKUPS, "", "then")]);
        let write = |before: Admissions| before.corrections(&restored, &[], CA).writes.remove(BACKUPS);
        assert_eq!(write(keys(&[(BACKUPS, "", "now")])), Some(Some("now".into())));
        assert_eq!(write(keys(&[(ROOTS, "", "OURS")])), Some(None));
        assert_eq!(write(Admissions::default()), None);
    }

    #[test]
    fn a_copy_gets_neither_the_machines_nor_the_uploader_of_the_original() {
        let restored =
            keys(&[(ROOTS, "", "THEIRS"), (UPLOADER, "", "x"), (NODES, "theirs", ""), (NODES, "ours", "")]);
        let corrections = keys(&[(NODES, "ours", "")]).corrections(&restored, &[], CA);
        assert_eq!(corrections.former_machines, ["theirs"]);
        assert_eq!(corrections.writes[UPLOADER], None);
    }

    #[test]
    fn a_backup_of_another_ca_gets_the_present_roots() {
        let restored = keys(&[(ROOTS, "", "THEIRS"), (RECORD, "", "theirs")]);
        let corrections = keys(&[(ROOTS, "", "OURS"), (RECORD, "", "ours")]).corrections(&restored, &[], CA);
        assert!(corrections.has_other_ca && corrections.writes[RECORD] == Some("ours".into()));
        assert_eq!(Admissions::default().corrections(&restored, &[], CA).writes[RECORD], None);
    }
}
