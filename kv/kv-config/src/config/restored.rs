//! Handles data directories that a restore or backup created. Their settings override the initial cluster flags.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use kv_api::restored::Restored;
use kv_offline::seed;

use super::{Config, ConfigError, parse_cluster, urls};
use crate::{etcd_dir, role};

const DEFAULT_TOKEN: &str = "etcd-cluster";

impl Config {
    /// Adds the checksum of `--initial-snapshot` to the default token, so that members from before the restore have
    /// another cluster id. A token that the user chose stays, because members of earlier releases must agree on it.
    pub(super) fn derive_token_from_snapshot(&mut self) {
        // The restore reports a snapshot that cannot be read, and an existing member no longer needs the file.
        if self.token == DEFAULT_TOKEN
            && let Some(Ok(fingerprint)) = self.initial_snapshot.as_deref().map(fingerprint)
        {
            self.token = format!("{DEFAULT_TOKEN}-{fingerprint:016x}-{}", self.snapshot_bump);
        }
    }

    /// Uses the snapshot in a data directory that `kvctl backup` created. A backup holds only data, so the flags still
    /// define the cluster.
    pub(super) fn take_backup(&mut self) {
        let file = seed::parent(&self.data_dir).map(|dir| kv_offline::backup_file(&dir));
        let Some(file) = file.filter(|file| file.exists()) else { return };
        self.initial_snapshot = Some(file);
        if self.force_new_cluster {
            self.initial_cluster = BTreeMap::from([(self.name.clone(), self.advertise_peer.clone())]);
            self.existing = false;
            self.discovery = None;
            self.discovery_srv = None;
            self.discovery_service.discovery_token.clear();
        }
    }

    /// Returns whether `snapshot restore` created the data directory. If so, the cluster description in that directory
    /// overrides the initial-cluster flags, as in etcd.
    pub(super) fn take_restored(&mut self) -> Result<bool, ConfigError> {
        let Some(dir) = seed::parent(&self.data_dir) else {
            let Some(restored) = etcd_dir::cluster(&self.data_dir) else { return Ok(false) };
            return self.start_from(restored, Some(etcd_dir::database(&self.data_dir)));
        };
        let path = Restored::member(&dir);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            // With neither a backup nor an existing member, the restore was interrupted. That is an error, because the
            // member would start empty.
            Err(_) if kv_offline::backup_file(&dir).exists() || role::is_member(&self.data_dir) => {
                return Ok(false);
            }
            Err(error) => return Err(ConfigError::Restored { path, reason: error.to_string() }),
        };
        let damaged = |reason: &str| ConfigError::Restored { path: path.clone(), reason: reason.to_owned() };
        let restored = Restored::parse(&text).ok_or_else(|| damaged("a line is missing"))?;
        let bump = Restored::parse_bump(&text).ok_or_else(|| damaged("bump-revision is not valid"))?;
        if bump > 0 {
            self.snapshot_bump = bump;
        }
        self.start_from(restored, Some(Restored::snapshot(&dir)).filter(|path| path.exists()))
    }

    fn start_from(&mut self, restored: Restored, snapshot: Option<PathBuf>) -> Result<bool, ConfigError> {
        let cluster = parse_cluster(&restored.cluster)?;
        let is_split = cluster.len() < self.initial_cluster.len() && !cluster.contains_key(&self.name);
        if is_split && !self.force_new_cluster && !role::is_member(&self.data_dir) {
            let reason = format!(
                "it was restored for the cluster `{}`, and would not join the other members of --initial-cluster. Restore it again \
                 with --name, --initial-cluster and --initial-advertise-peer-urls, or start alone with --force-new-cluster",
                restored.cluster
            );
            return Err(ConfigError::Url {
                flag: "data-dir",
                url: self.data_dir.display().to_string(),
                reason,
            });
        }
        self.initial_cluster = cluster;
        self.advertise_peer = urls("initial-advertise-peer-urls", &restored.peer_urls)?;
        self.token = restored.token;
        self.existing = false;
        self.discovery = None;
        self.discovery_srv = None;
        self.discovery_service.discovery_token.clear();
        self.initial_snapshot = snapshot;
        Ok(true)
    }
}

/// Reads the start of the SHA-256 checksum with which a snapshot ends.
fn fingerprint(snapshot: &Path) -> io::Result<u64> {
    let mut file = File::open(snapshot)?;
    file.seek(SeekFrom::End(-32))?;
    let mut bytes = [0; 8];
    file.read_exact(&mut bytes)?;
    Ok(u64::from_be_bytes(bytes))
}
