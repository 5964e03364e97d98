//! Opens the files of one of this machine's volumes, and lets a replicated volume pass for a local one of its primary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use drbd_device::filesystem::Mount;
use error_causes::with_causes;
use replication_core::{DEVICES, Phase, Record};
use swarm_agent::EngineError;
use swarm_api::volumes::Volume;
use swarm_store::{Feed, keys};

use crate::swarm::Node;

/// The directory with a volume's files. A replicated volume cannot be handed over while this value lives.
pub(super) struct Directory {
    path: PathBuf,
    mount: Option<Mount>,
}

impl Directory {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Unmounting writes to the device, which may be suspended.
        if let Some(mount) = self.mount.take() {
            std::thread::spawn(move || drop(mount));
        }
    }
}

impl Node {
    /// Fails unless this machine has the data that the record describes.
    pub(super) async fn open_volume(&self, volume: &Volume) -> Result<Directory, EngineError> {
        let mut record = None;
        if drbd_device::is_available() {
            record = self.replicated_record(&volume.id).await.map_err(unavailable)?;
        }
        let Some(record) = record.filter(|record| record.volume.generation == volume.generation) else {
            let path = swarm_agent::volumes::data_directory(&self.membership.engine_socket(), volume).await?;
            return Ok(Directory { path, mount: None });
        };
        if !is_open_on(&record, self.machine()) {
            return Err(unavailable(format!("volume {} is switching to its other copy", record.name)));
        }
        let device = device_of(&record);
        if !device.exists() {
            return Err(unavailable(format!("the copies of volume {} are not ready yet", record.name)));
        }
        let mount = tokio::task::spawn_blocking(move || Mount::of(&device)).await.map_err(unavailable)?;
        let mount = mount.map_err(|error| unavailable(with_causes(&error)))?;
        Ok(Directory { path: mount.root(), mount: Some(mount) })
    }

    /// Returns whether a replicated volume cannot be opened here yet. The record names the primary before that machine
    /// has promoted its copy.
    pub(super) async fn awaits_device(&self, volume: &Volume) -> bool {
        if !drbd_device::is_available() {
            return false;
        }
        let record = self.replicated_record(&volume.id).await;
        record.is_ok_and(|record| record.is_some_and(|it| !device_of(&it).exists()))
    }

    /// Reads from a quorum the record of the copies that have a volume's data, if it is replicated.
    pub(super) async fn replicated_record(&self, volume_id: &str) -> kv_client::Result<Option<Record>> {
        let stored = self.membership.cluster.client().get_prefix(keys::REPLICATED).await?.kvs;
        let mut records = stored.iter().filter_map(|pair| serde_json::from_slice::<Record>(&pair.value).ok());
        Ok(records.find(|record| record.volume.id == volume_id && record.has_data()))
    }
}

/// Follows the replicated volumes that are open on one machine.
pub(super) struct Primaries {
    feed: Feed,
    records: BTreeMap<String, Record>,
}

impl Primaries {
    pub(super) fn new(node: &Node) -> Self {
        let feed = Feed::new(node.membership.cluster.client().clone(), keys::REPLICATED);
        Self { feed, records: BTreeMap::new() }
    }

    /// Returns the volumes by id, at first and after each change. Cancel safe.
    pub(super) async fn next(&mut self, machine: &str) -> BTreeMap<String, Volume> {
        let batch = self.feed.next().await;
        if batch.is_snapshot {
            self.records.clear();
        }
        batch.entries.iter().for_each(|entry| entry.apply_to(&mut self.records, &entry.key));
        let own = self.records.values().filter(|record| is_open_on(record, machine));
        own.map(|record| (record.volume.id.clone(), record.as_volume())).collect()
    }
}

fn device_of(record: &Record) -> PathBuf {
    Path::new(DEVICES).join(&record.name)
}

fn is_open_on(record: &Record, machine: &str) -> bool {
    record.has_data() && record.primary.machine == machine && record.phase != Phase::Releasing
}

fn unavailable(error: impl ToString) -> EngineError {
    EngineError::Status(http::StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
