//! Replaces the key that seals a swarm's secrets, and keeps its former keys readable.
//!
//! Each former key is stored as a *link*: sealed under its successor. The present key therefore opens all former keys,
//! and no former key opens a later one. Whatever was sealed stays readable at every moment of a replacement, and so do
//! older backups and the repositories whose passwords derive from a former key. Kubernetes' key for Secrets is linked
//! in the same way.
//!
//! Releases up to 0.5.0 know only the record's key, so all secrets are sealed again after a replacement or a restore.

use std::io;

use anyhow::{Context as _, Result, ensure};
use fleet_join::Authority;
use kv_client::pb::RangeRequest;
use kv_client::{ErrorKind, Txn, compare, op, prefix_end};
use kv_snapshot::Snapshot;

use crate::Key;
use crate::cluster::Cluster;

/// The store prefix of the links. The rest of each key is random.
pub(crate) const LINKS: &str = "/_rmachine/cluster/former-data-key/";
/// The store prefix of the sealed contents of secrets and configs, which is followed by their ids.
const CONTENTS: &str = "/_rmachine/swarm/data/";
const PURPOSE: &str = "a former key";

/// Seals the key `former` under the key `successor`. Both may have any text format.
#[must_use]
pub fn link(successor: &str, former: &str) -> String {
    Key::of_text(successor).seal_text(PURPOSE, former)
}

/// Returns the key `present`, followed by all keys to which the links lead from it.
#[must_use]
pub fn follow_links(present: &str, links: &[String]) -> Vec<String> {
    let mut keys = vec![present.to_owned()];
    let mut next = 0;
    while let Some(key) = keys.get(next).map(|text| Key::of_text(text)) {
        for former in links.iter().filter_map(|link| key.open_text(PURPOSE, link).ok()) {
            if !keys.contains(&former) {
                keys.push(former);
            }
        }
        next += 1;
    }
    keys
}

/// A swarm's present data key, and its former ones.
#[derive(Clone)]
pub struct DataKeys {
    /// The present key comes first.
    keys: Vec<Key>,
}

impl DataKeys {
    /// Collects the former keys to which the links lead from `present`.
    #[must_use]
    pub fn new(present: &Key, links: &[String]) -> Self {
        Self { keys: follow_links(&present.text(), links).iter().filter_map(|it| Key::parse(it)).collect() }
    }

    /// Returns the key under which everything new is sealed.
    #[must_use]
    pub fn present(&self) -> &Key {
        &self.keys[0]
    }

    /// Returns all keys, the newest first.
    #[must_use]
    pub fn all(&self) -> &[Key] {
        &self.keys
    }

    /// Decrypts what any of the keys has sealed.
    ///
    /// # Errors
    /// Fails if none of them has.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>> {
        let present = self.present().open(purpose, sealed);
        present.or_else(|error| self.open_former(purpose, sealed).ok_or(error))
    }

    /// Seals the secrets and configs in a snapshot under the present key.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged.
    pub fn reseal_snapshot(&self, snapshot: &mut Snapshot) -> io::Result<()> {
        for pair in snapshot.get_prefix(CONTENTS)? {
            if let Some(sealed) = self.resealed(&pair.key, &pair.value) {
                snapshot.put_bytes(pair.key, sealed.into())?;
            }
        }
        Ok(())
    }

    /// Returns the new value for a store key below [`CONTENTS`], or `None` unless a former key has sealed its value.
    fn resealed(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let id = str::from_utf8(key).ok()?.strip_prefix(CONTENTS)?;
        Some(self.present().seal(id, &self.open_former(id, value)?))
    }

    fn open_former(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        self.keys[1..].iter().find_map(|key| key.open(purpose, sealed).ok())
    }
}

impl Cluster {
    /// Reads the data keys with a CA of the swarm.
    pub async fn data_keys(&self, own: &Authority) -> Result<DataKeys> {
        let present =
            self.record().await?.context("the swarm's record is missing from the store")?.data_key(own)?;
        // A link is written before its record, so this read misses none.
        let links = self.client().get_prefix(LINKS).await?.kvs;
        let links = Vec::from_iter(links.iter().map(|it| String::from_utf8_lossy(&it.value).into_owned()));
        Ok(DataKeys::new(&present, &links))
    }

    /// Returns the ids of the managers that would go on using the data key with which they started.
    pub async fn managers_with_fixed_key(&self) -> Result<Vec<String>> {
        let reports = self.machine_reports().await?;
        let managers = self.managers().await?.into_keys();
        Ok(managers.filter(|id| reports.get(id).is_none_or(|it| !it.follows_data_key)).collect())
    }

    /// Gives the swarm a new data key. The caller has checked [`Self::managers_with_fixed_key`].
    pub async fn replace_data_key(&self, own: &Authority) -> Result<()> {
        let mut record = self.record().await?.context("the swarm's record is missing from the store")?;
        let link = record.replace_data_key(own)?;
        self.client().put(format!("{LINKS}{}", crate::new_id()), link).await?;
        ensure!(self.save(&record).await?, "the swarm's record was changed meanwhile");
        Ok(())
    }

    /// Seals each secret and config under the present data key, unless it is already.
    pub async fn reseal(&self, own: &Authority) -> Result<()> {
        let keys = self.data_keys(own).await?;
        let range_end = prefix_end(CONTENTS.as_bytes());
        let names = RangeRequest { key: CONTENTS.into(), range_end, keys_only: true, ..Default::default() };
        for name in self.client().range(names).await?.kvs {
            let Some(pair) = self.client().get(name.key).await? else { continue };
            if let Some(sealed) = keys.resealed(&pair.key, &pair.value) {
                // Contents never change, so the condition fails only for a secret that needs no write any more.
                let unchanged = compare::modified_at(pair.key.clone(), pair.mod_revision);
                self.client().txn(Txn::new().when([unchanged]).then([op::put(pair.key, sealed)])).await?;
            }
        }
        Ok(())
    }

    /// Compacts the store's whole history, which a snapshot would otherwise include.
    pub async fn drop_history(&self) -> Result<()> {
        let revision = self.client().get_prefix(LINKS).await?.header.unwrap_or_default().revision;
        match self.client().compact(revision, true).await {
            Err(error) if error.kind() != Some(ErrorKind::Compacted) => Err(error.into()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_leads_to_all_former_keys_and_to_no_later_one() {
        let links = [link("b", "a"), link("abandoned", "b"), link("c", "b"), link("c", "b")];
        assert_eq!(follow_links("c", &links), ["c", "b", "a"]);
        assert_eq!(follow_links("a", &links), ["a"]);
    }

    #[test]
    fn a_resealed_secret_opens_only_with_the_present_key() {
        let [old, new, foreign] = [(); 3].map(|()| Key::random());
        let mut snapshot = Snapshot::empty().unwrap();
        for (id, key) in [("a", &old), ("b", &new), ("c", &foreign)] {
            snapshot.put_bytes(format!("{CONTENTS}{id}").into(), key.seal(id, b"text").into()).unwrap();
        }
        let keys = DataKeys::new(&new, &[link(&new.text(), &old.text())]);
        assert_eq!(keys.open("a", &old.seal("a", b"text")).unwrap(), b"text");
        keys.reseal_snapshot(&mut snapshot).unwrap();
        let values = snapshot.get_prefix(CONTENTS).unwrap();
        assert_eq!(values.len(), 3);
        for (pair, (id, key)) in values.iter().zip([("a", &new), ("b", &new), ("c", &foreign)]) {
            assert_eq!(key.open(id, &pair.value).unwrap(), b"text");
            assert!(old.open(id, &pair.value).is_err());
        }
    }
}
