//! Runs on the managers, and makes the local PersistentVolumes volumes of the cluster, which fleetd backs up, moves and
//! restores.
//!
//! kubed tells the swarm's leader which of them exist, stops their pods when a transfer needs that (`pods`), and makes a
//! PersistentVolume follow its data to another node (`successors`). Every step is safe to repeat, so all managers do
//! this work. A pass reads from the API server, because managers with stale caches would undo each other's writes. The
//! stories `drivers::moto::claims::` of rmachine cover these modules.

mod pods;
mod successors;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use fleet_lock::kubernetes::NODES;
use kube_addons::LocalVolume;
use kube_client::objects::{Node, Object as _, PersistentVolume, PersistentVolumeClaim};
use kube_client::{Cache, Client};
use kv_client::{Txn, compare, op};
use serde_json::{Value, json};
use swarm_api::volumes::{KubernetesVolume, Origin, Phase, Volume};
use swarm_store::{encode, keys};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::store::Store;

const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The time between passes during a transfer, and the least time between any two.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Claims {
    pub(crate) client: Client,
    pub(crate) nodes: Cache<Node>,
    pub(crate) store: watch::Receiver<Store>,
}

/// What a pass has read from kv.
struct Known<'a> {
    kv: &'a kv_client::Client,
    /// The machines' ids, by the names of their nodes.
    machines: BTreeMap<String, String>,
    /// The cluster's records, by the names of their PersistentVolumes.
    records: BTreeMap<String, Volume>,
}

impl Known<'_> {
    fn node_of(&self, machine: &str) -> Option<&String> {
        self.machines.iter().find(|(_, id)| *id == machine).map(|(name, _)| name)
    }
}

impl Claims {
    /// Makes passes until the future is dropped.
    pub(crate) async fn run(self) {
        let (mut volumes, watching) = self.client.cache::<PersistentVolume>(PersistentVolume::PATH);
        let passes = async {
            let _ = volumes.wait_for(|volumes| volumes.is_synced()).await;
            let mut logged = String::new();
            loop {
                volumes.mark_unchanged();
                let store = self.store.borrow().clone();
                let outcome = self.pass(store.client()).await;
                let error = outcome.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
                if !error.is_empty() && error != logged {
                    tracing::warn!(%error, "claims do not follow the cluster's volumes; trying again");
                }
                logged = error;
                sleep(BUSY_INTERVAL).await;
                let Ok(Some(revision)) = outcome else { continue };
                tokio::select! {
                    () = sleep(IDLE_INTERVAL) => {}
                    Ok(()) = volumes.changed() => {}
                    () = store.changed(keys::VOLUMES, revision) => {}
                }
            }
        };
        tokio::join!(watching, passes);
    }

    /// Returns the revision that was read, or `None` if another pass is needed soon.
    async fn pass(&self, kv: &kv_client::Client) -> Result<Option<i64>> {
        let stored = kv.get_prefix(keys::KUBERNETES_VOLUMES).await?;
        let mut outdated = BTreeMap::from_iter(stored.kvs.iter().map(|pair| (pair.key.to_vec(), pair)));
        let records = values(kv, keys::VOLUMES).await?.into_values();
        let records = records.filter_map(|text| serde_json::from_str::<Volume>(&text).ok());
        let records = records.filter_map(|it| Some((it.persistent_volume()?.to_owned(), it))).collect();
        let known = Known { kv, machines: values(kv, NODES).await?, records };
        let volumes = self.client.list::<PersistentVolume>(PersistentVolume::PATH).await?;
        let claims = self.client.list::<PersistentVolumeClaim>(PersistentVolumeClaim::PATH).await?;
        let mut is_busy = false;
        // One volume's failure must not hold up the others.
        let mut outcome = Ok(());
        for volume in volumes.iter().filter_map(|volume| LocalVolume::of(volume, &claims)) {
            let mut entry = KubernetesVolume::default();
            entry.claim.clone_from(&volume.claim);
            entry.machine = known.machines.get(&volume.node).cloned().unwrap_or_default();
            entry.has_data = volume.has_data;
            if let Some(record) = known.records.get(&volume.name) {
                let followed = self.follow(&known, &volume, record, &mut entry).await;
                outcome = outcome.and(followed.map(|is_done| is_busy |= !is_done));
            }
            let key = format!("{}{}", keys::KUBERNETES_VOLUMES, volume.name);
            let before = outdated.remove(key.as_bytes());
            if before.is_none_or(|pair| pair.value != encode(&entry)) {
                let unchanged = compare::modified_at(key.clone(), before.map_or(0, |pair| pair.mod_revision));
                is_busy |= !kv
                    .txn(Txn::new().when([unchanged]).then([op::put(key, encode(&entry))]))
                    .await?
                    .succeeded;
            }
        }
        for (name, successor) in values(kv, successors::PREFIX).await? {
            outdated.remove(format!("{}{name}", keys::KUBERNETES_VOLUMES).as_bytes());
            outcome = outcome.and(successors::advance(&self.client, kv, &name, &successor).await);
            is_busy = true;
        }
        for pair in outdated.into_values() {
            let unchanged = compare::modified_at(pair.key.clone(), pair.mod_revision);
            kv.txn(Txn::new().when([unchanged]).then([op::delete(pair.key.clone())])).await?;
        }
        outcome.map(|()| (!is_busy).then(|| stored.header.unwrap_or_default().revision))
    }

    /// Does what a volume's record calls for. Returns whether nothing is under way.
    async fn follow(
        &self,
        known: &Known<'_>,
        volume: &LocalVolume,
        record: &Volume,
        entry: &mut KubernetesVolume,
    ) -> Result<bool> {
        if record.origin == Origin::Marked && !volume.has_data {
            self.client.patch(&path_of(&volume.name), &LocalVolume::data_patch()).await?;
            return Ok(false);
        }
        if let Some(transfer) = record.transfer.as_ref().filter(|it| it.phase != Phase::Failed) {
            entry.clearance = pods::clear(&self.client, known, record, transfer).await?;
            return Ok(false);
        }
        let Some(name) = known.node_of(&record.machine).filter(|name| **name != volume.node) else {
            return Ok(true);
        };
        let node = self.nodes.borrow().get(name).cloned();
        let Some(node) = node else { return Ok(true) };
        successors::begin(&self.client, known.kv, volume, &node).await.map(|()| false)
    }
}

/// Reads the keys below a prefix, and returns their values by the rest of their names.
async fn values(kv: &kv_client::Client, prefix: &str) -> Result<BTreeMap<String, String>> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = kv.get_prefix(prefix.to_owned()).await?.kvs;
    Ok(pairs.iter().map(|pair| (text(&pair.key[prefix.len()..]), text(&pair.value))).collect())
}

fn path_of(volume: &str) -> String {
    format!("{}/{volume}", PersistentVolume::PATH)
}

/// Deletes an object, unless it is gone or another object has its name now.
async fn delete(client: &Client, path: &str, uid: &str, grace_seconds: Option<u32>) -> Result<()> {
    let options: Value = json!({"preconditions": {"uid": uid}, "gracePeriodSeconds": grace_seconds});
    match client.json("DELETE", path, "application/json", Some(&options)).await {
        Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error.into()),
        _ => Ok(()),
    }
}
