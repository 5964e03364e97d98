//! One machine's access to the store. A call fails only if the store does not answer or denies the request.

use std::collections::BTreeMap;

use kv_client::{Client, EventType, Result, Txn, compare, op};
use serde::de::DeserializeOwned;
use swarm_api::TaskStatus;
use swarm_api::agent::{Assignment, AttachRequest, Presence};
use swarm_api::volumes::{TransferReport, Volume};

use crate::{
    Assignments, Batch, Entry, Feed, KeyedMesh, Mesh, OPS_PER_TXN, Replica, VolumeTable, encode, keys,
};

/// Reads a machine's assignments and writes its reports. Clones share their connections.
#[derive(Clone)]
pub struct MachineStore {
    client: Client,
    machine: String,
}

impl MachineStore {
    /// Creates the store access for the machine with this id.
    pub fn new(client: Client, machine: impl Into<String>) -> Self {
        Self { client, machine: machine.into() }
    }

    /// The machine's id.
    pub fn machine(&self) -> &str {
        &self.machine
    }

    /// Returns a channel that signals when this machine's writes may have been lost: see [`Client::resumed`].
    pub fn resumed(&self) -> tokio::sync::watch::Receiver<()> {
        self.client.resumed()
    }

    /// Stores the machine's presence record, which marks the node as ready until `lease` ends.
    pub async fn announce(&self, presence: &Presence, lease: i64) -> Result<()> {
        self.client.put_leased(keys::presence(&self.machine), encode(presence), lease).await.map(drop)
    }

    /// Follows the machine's tasks and granted addresses.
    pub fn assignments(&self) -> Replica<Assignments> {
        Replica::new(Feed::new(self.client.clone(), keys::assigned_to(&self.machine)))
    }

    /// Follows the networks of the cluster.
    pub fn mesh(&self) -> Replica<Mesh> {
        Replica::new(Feed::new(self.client.clone(), keys::MESH))
    }

    /// Follows the networks of the cluster and the public keys of its nodes.
    pub fn keyed_mesh(&self) -> Replica<KeyedMesh> {
        Replica::new(Feed::new(self.client.clone(), keys::MESH))
    }

    /// Follows the volumes of the cluster.
    pub fn volumes(&self) -> Replica<VolumeTable> {
        Replica::new(Feed::new(self.client.clone(), keys::VOLUMES))
    }

    /// Reads the volumes of the cluster from a quorum, by id.
    pub async fn read_volumes(&self) -> Result<BTreeMap<String, Volume>> {
        self.records(keys::VOLUMES).await
    }

    /// Reports on a step of a volume's transfer. Returns false, and stores nothing, if the step is over: its result is
    /// already stored, or the volume's record has another step. A write that is still under way from an earlier call,
    /// or from an earlier process, cannot take effect after this one.
    pub async fn report_transfer(&self, volume: &str, report: &TransferReport) -> Result<bool> {
        let key = keys::transfer_report(&self.machine, volume);
        let is_this_step = |transfer: &str, step| transfer == report.transfer && step == report.step;
        loop {
            let (stored, revision) = self.read::<TransferReport>(&key).await?;
            let has_result = stored
                .is_some_and(|it| is_this_step(&it.transfer, it.step) && (it.is_done || it.is_hopeless));
            let (record, _) = self.read::<Volume>(&format!("{}{volume}", keys::VOLUMES)).await?;
            let transfer = record.and_then(|record| record.transfer);
            if has_result || !transfer.is_some_and(|it| is_this_step(&it.id, it.step)) {
                return Ok(false);
            }
            let unchanged = Txn::new().when([compare::modified_at(key.clone(), revision)]);
            if self.client.txn(unchanged.then([op::put(key.clone(), encode(report))])).await?.succeeded {
                return Ok(true);
            }
        }
    }

    /// Deletes this machine's reports on the transfers of the volumes whose ids `has_ended` selects.
    pub async fn delete_transfer_reports(&self, has_ended: impl Fn(&str) -> bool) -> Result<()> {
        let prefix = keys::transfer_report(&self.machine, "");
        for pair in self.client.get_prefix(prefix.clone()).await?.kvs {
            if has_ended(&String::from_utf8_lossy(&pair.key[prefix.len()..])) {
                let unchanged = Txn::new().when([compare::modified_at(pair.key.clone(), pair.mod_revision)]);
                self.client.txn(unchanged.then([op::delete(pair.key)])).await?;
            }
        }
        Ok(())
    }

    /// Stores the machine's public key for encrypted networks.
    pub async fn announce_key(&self, key: &str) -> Result<()> {
        self.client.put(keys::announced_key(&self.machine), encode(&key)).await.map(drop)
    }

    /// Reads one assignment from a quorum. Call it right before starting a container.
    pub async fn assignment(&self, task: &str) -> Result<Option<Assignment>> {
        let pair = self.client.get(keys::assignment(&self.machine, task)).await?;
        Ok(pair.and_then(|pair| Entry::new("", &pair, EventType::Put).record()))
    }

    /// Reports the statuses of tasks, given by task id. The leader deletes a report when it deletes the report's task.
    pub async fn report(&self, statuses: &[(String, TaskStatus)]) -> Result<()> {
        // A transaction may name a key only once.
        let latest: BTreeMap<_, _> = statuses.iter().map(|(task, status)| (task, status)).collect();
        let puts: Vec<_> = latest
            .iter()
            .map(|(task, status)| op::put(keys::report(&self.machine, task), encode(status)))
            .collect();
        for chunk in puts.chunks(OPS_PER_TXN) {
            self.client.txn(Txn::new().then(chunk.to_vec())).await?;
        }
        Ok(())
    }

    /// What this machine has reported, by task id.
    pub async fn reports(&self) -> Result<BTreeMap<String, TaskStatus>> {
        self.records(&keys::report(&self.machine, "")).await
    }

    /// Requests an address; the response appears in [`Assignments::grants`] under the same key.
    pub async fn attach(&self, key: &str, request: &AttachRequest) -> Result<()> {
        self.client.put(keys::attach_request(&self.machine, key), encode(request)).await.map(drop)
    }

    /// Releases the address of a request.
    pub async fn detach(&self, key: &str) -> Result<()> {
        self.client.delete(keys::attach_request(&self.machine, key)).await.map(drop)
    }

    /// This machine's requests, by key.
    pub async fn attach_requests(&self) -> Result<BTreeMap<String, AttachRequest>> {
        self.records(&keys::attach_request(&self.machine, "")).await
    }

    /// Reads one record, and the revision of its last change, which is 0 if the key does not exist.
    async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<(Option<T>, i64)> {
        let pair = self.client.get(key.to_owned()).await?;
        Ok(pair.map_or((None, 0), |pair| (Entry::new("", &pair, EventType::Put).record(), pair.mod_revision)))
    }

    async fn records<T: DeserializeOwned>(&self, prefix: &str) -> Result<BTreeMap<String, T>> {
        let entries = Batch::read(&self.client, prefix).await?.entries;
        Ok(entries.iter().filter_map(|entry| Some((entry.key.clone(), entry.record()?))).collect())
    }
}
