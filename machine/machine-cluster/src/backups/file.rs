//! The file that `cluster backup` writes: a snapshot of the store that also holds the keys of its secrets.
//!
//! The keys follow the snapshot's last page, and the checksum covers both. Readers of snapshots follow the page tree,
//! so etcdutl, kvctl and earlier releases restore the file as they do any snapshot, and the keys enter no store.
//!
//! | part | length |
//! | --- | --- |
//! | the snapshot's pages | a multiple of [`PAGE`] |
//! | [`Keys`] in JSON, padded with spaces; the padded length in eight bytes; [`MARK`] | a multiple of [`PAGE`] |
//! | the SHA-256 of all the above | [`CHECKSUM`] |

use std::io::ErrorKind;
use std::path::Path;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use swarm_node::restore::corrections::Admissions;

use super::data_key::DataKey;
use crate::{backup, kubernetes, replacement};

const PAGE: usize = 4096;
const CHECKSUM: usize = 32;
const MARK: &[u8] = b"rmachine backup keys 1\n";

/// The keys without which a snapshot's secrets cannot be read.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Keys {
    pub(super) swarm: Option<DataKey>,
    /// Kubernetes' keys and settings, in JSON.
    pub(super) kubernetes: Option<String>,
}

/// A backup in memory.
pub struct BackupFile {
    snapshot: Vec<u8>,
    keys: Keys,
}

impl BackupFile {
    /// Takes a snapshot of the member on `machine`, still without keys. This needs no quorum.
    pub fn take(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<Self, Failure> {
        let download = tempfile::NamedTempFile::new_in(context.store.cluster(cluster))
            .map_err(|error| Failure::because("could not create a temporary file", &error))?
            .into_temp_path();
        backup::save(context, cluster, machine, &download)?;
        Ok(Self { snapshot: machine_store::read(&download)?, keys: Keys::default() })
    }

    /// Adds the keys of the swarm's secrets and of Kubernetes. If one cannot be had, the other is still added.
    pub fn add_keys(
        &mut self,
        context: &Context,
        cluster: &MachineName,
        machine: &Machine,
    ) -> Result<(), Failure> {
        let swarm = DataKey::fetch(context, cluster, machine)
            .map(|key| self.keys.swarm = key)
            .map_err(|failure| failure.within("the backup lacks the key of its swarm secrets"));
        let _borrowed = kubernetes::borrowed::keys(context, cluster);
        self.keys.kubernetes = kubernetes::backup::text(context, cluster)
            .map_err(|failure| failure.within("the backup lacks the keys of its Kubernetes"))?;
        swarm
    }

    /// Returns whether the backup holds any key.
    pub fn has_keys(&self) -> bool {
        self.keys.swarm.is_some() || self.keys.kubernetes.is_some()
    }

    /// Fails if `file` holds anything but an earlier backup of the same cluster. A new cluster that has the name of a
    /// lost one is not the same, unless it was restored from that one's backup.
    pub fn check_may_replace(&self, context: &Context, file: &Path) -> Result<(), Failure> {
        let refuse = |what: &str| {
            Err(Failure::new(format!("{} exists, and is {what}", file.display()))
                .hint("choose another file, or add `--overwrite`"))
        };
        let earlier = match std::fs::read(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            read => {
                read.map_err(|error| Failure::because(format!("could not read {}", file.display()), &error))?
            }
        };
        if earlier.is_empty() {
            return Ok(());
        }
        if !kv_snapshot::is_intact(&earlier) {
            return refuse("not a backup");
        }
        let swarm = |bytes: &[u8]| {
            let admissions = Admissions::of(&replacement::open_snapshot(context, bytes)?)
                .map_err(|error| Failure::because("could not read the snapshot", &error))?;
            Ok::<_, Failure>(admissions.record().map(|record| record.swarm.id))
        };
        if swarm(&earlier).ok() != Some(swarm(&self.snapshot)?) {
            return refuse("a backup of another cluster");
        }
        Ok(())
    }

    /// Writes the keys into the files beside `file` in which releases up to 0.5.0 look for them.
    pub fn write_side_files(
        &self,
        context: &Context,
        cluster: &MachineName,
        file: &Path,
    ) -> Result<(), Failure> {
        if let Some(key) = &self.keys.swarm
            && crate::keys::is_login(&context.store.cluster(cluster))
        {
            key.write_beside(file)?;
        }
        self.keys.kubernetes.iter().try_for_each(|text| kubernetes::backup::write_beside(file, text))
    }

    /// Returns the contents of the file.
    pub fn encode(self) -> Vec<u8> {
        if !self.has_keys() {
            return self.snapshot;
        }
        let mut keys = serde_json::to_vec(&self.keys).expect("keys are plain JSON");
        let footer = size_of::<u64>() + MARK.len();
        keys.resize((keys.len() + footer).next_multiple_of(PAGE) - footer, b' ');
        let mut file = self.snapshot;
        file.truncate(file.len() - CHECKSUM);
        file.extend(&keys);
        file.extend((keys.len() as u64).to_be_bytes());
        file.extend(MARK);
        with_checksum(file)
    }
}

/// Splits an intact file into its snapshot and its keys. A plain snapshot has no keys.
pub(super) fn decode(mut file: Vec<u8>) -> serde_json::Result<(Vec<u8>, Keys)> {
    let Some((pages, keys)) = split(&file) else { return Ok((file, Keys::default())) };
    let keys = serde_json::from_slice(keys)?;
    file.truncate(pages.len());
    Ok((with_checksum(file), keys))
}

fn split(file: &[u8]) -> Option<(&[u8], &[u8])> {
    let (body, _) = file.split_last_chunk::<CHECKSUM>()?;
    let (body, length) = body.strip_suffix(MARK)?.split_last_chunk()?;
    let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
    body.split_at_checked(body.len().checked_sub(length)?)
}

fn with_checksum(mut body: Vec<u8>) -> Vec<u8> {
    body.extend(Sha256::digest(&body));
    body
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use kv_snapshot::Snapshot;

    use super::*;

    #[test]
    fn a_file_with_keys_is_still_a_snapshot() {
        let mut snapshot = Snapshot::empty().unwrap();
        snapshot.put("key".into(), "value".into()).unwrap();
        let snapshot = snapshot.encode().unwrap();
        assert!(decode(snapshot.clone()).unwrap().0 == snapshot);
        for length in [1, PAGE] {
            let keys = Keys { swarm: None, kubernetes: Some("k".repeat(length)) };
            let bytes = BackupFile { snapshot: snapshot.clone(), keys }.encode();
            assert!(kv_snapshot::is_intact(&bytes));
            assert_eq!(bytes.len() % 512, CHECKSUM, "etcdutl recognises a checksum by the file's length");

            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&bytes).unwrap();
            assert_eq!(Snapshot::open(file).unwrap().get_prefix("k").unwrap()[0].value, "value");

            let (plain, keys) = decode(bytes).unwrap();
            assert!(plain == snapshot && keys.kubernetes == Some("k".repeat(length)));
        }
    }
}
