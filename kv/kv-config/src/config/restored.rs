//! Data directories made by a restore or a backup, which override the flags about the initial cluster.

use std::{collections::BTreeMap, path::PathBuf};

use kv_api::restored::Restored;

use super::{Config, ConfigError, parse_cluster, urls};
use crate::etcd_dir;

impl Config {
    /// A data directory that `kvctl backup` made holds data alone: the flags say which cluster begins with it.
    pub(super) fn take_backup(&mut self) {
        let file = kv_offline::backup_file(&self.data_dir);
        if !file.exists() {
            return;
        }
        self.initial_snapshot = Some(file);
        if self.force_new_cluster {
            self.initial_cluster = BTreeMap::from([(self.name.clone(), self.advertise_peer.clone())]);
            (self.existing, self.discovery, self.discovery_srv) = (false, None, None);
            self.discovery_service.discovery_token.clear();
        }
    }

    /// A data directory that `snapshot restore` made says which cluster begins with its data: as with etcd, the
    /// flags about that do not count then.
    pub(super) fn take_restored(&mut self) -> Result<(), ConfigError> {
        let path = Restored::member(&self.data_dir);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let Some(restored) = etcd_dir::cluster(&self.data_dir) else { return Ok(()) };
                return self.start_from(restored, Some(etcd_dir::database(&self.data_dir)));
            }
            Err(error) => return Err(ConfigError::Restored { path, reason: error.to_string() }),
        };
        let damaged = |reason: &str| ConfigError::Restored { path: path.clone(), reason: reason.to_owned() };
        let restored = Restored::parse(&text).ok_or_else(|| damaged("a line is missing"))?;
        let bump = Restored::parse_bump(&text).ok_or_else(|| damaged("bump-revision is not valid"))?;
        if bump > 0 {
            self.snapshot_bump = bump;
        }
        self.start_from(restored, Some(Restored::snapshot(&self.data_dir)).filter(|path| path.exists()))
    }

    fn start_from(&mut self, restored: Restored, snapshot: Option<PathBuf>) -> Result<(), ConfigError> {
        self.initial_cluster = parse_cluster(&restored.cluster)?;
        self.advertise_peer = urls("initial-advertise-peer-urls", &restored.peer_urls)?;
        (self.token, self.existing) = (restored.token, false);
        (self.discovery, self.discovery_srv) = (None, None);
        self.discovery_service.discovery_token.clear();
        self.initial_snapshot = snapshot;
        Ok(())
    }
}
