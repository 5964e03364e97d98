//! The data key of a swarm's secrets, which a backup file holds beside its snapshot.
//!
//! The snapshot contains the data key only in encrypted form. Decrypting it takes the key of the cluster's CA, which a
//! logged-in user does not store, so the data key is saved separately. Unlike the CA's key, the data key gives no
//! access to any port.

use std::path::{Path, PathBuf};

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use swarm_node::Key;
use swarm_node::cluster::Cluster;
use swarm_node::record::Record;

use crate::keyring::Keyring;
use crate::kv::Kv;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DataKey {
    swarm: String,
    key: String,
}

impl DataKey {
    pub(crate) fn read(backup: &Path) -> Result<Option<Self>, Failure> {
        let path = beside(backup);
        if !machine_store::is_there(&path)? {
            return Ok(None);
        }
        serde_json::from_slice(&machine_store::read(&path)?)
            .map_err(|error| Failure::because(format!("{} is damaged", path.display()), &error))
    }

    /// Returns the data key for `record`, or `None` if the record belongs to another swarm.
    pub(crate) fn of(&self, record: &Record) -> Option<Key> {
        if self.swarm == record.swarm.id { Key::parse(&self.key) } else { None }
    }

    /// Reads the data key from the member on `machine`. It needs no quorum.
    pub(super) fn fetch(
        context: &Context,
        cluster: &MachineName,
        machine: &Machine,
    ) -> Result<Option<Self>, Failure> {
        let stored = Kv::call_member(context, cluster, machine, async |client| {
            Cluster(client.clone()).local_record().await
        })?;
        let Some(record) = stored else { return Ok(None) };
        let key = record.data_key(&Keyring::of(context, cluster)?.present);
        let key = key.map_err(|error| Failure::new(format!("{error:#}")))?.text();
        Ok(Some(Self { swarm: record.swarm.id, key }))
    }

    pub(super) fn write_beside(&self, backup: &Path) -> Result<(), Failure> {
        Ok(machine_store::write_atomic(
            &beside(backup),
            serde_json::json!(self).to_string().as_bytes(),
            0o600,
        )?)
    }
}

/// Writes the key file for a backup of the member on `machine`. It needs no quorum.
pub fn save(
    context: &Context,
    cluster: &MachineName,
    machine: &Machine,
    backup: &Path,
) -> Result<(), Failure> {
    DataKey::fetch(context, cluster, machine)?.map_or(Ok(()), |key| key.write_beside(backup))
}

fn beside(backup: &Path) -> PathBuf {
    let mut path = backup.as_os_str().to_owned();
    path.push(".swarm");
    path.into()
}
