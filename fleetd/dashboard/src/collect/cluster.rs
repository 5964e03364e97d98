//! Tracks the state of a cluster. It watches fleet's registry, and polls autoscalers, certificates and disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fleet_api::autoscale::AutoscalerList;
use fleet_client::Request;
use fleet_registry::{Change, Key, Registry, RegistryError};
use kv_client::WatchOptions;
use tokio::sync::watch;
use tokio::time::sleep;

use super::load::Backoff;
use super::{Collector, DISK_INTERVAL, DISK_QUERY, HISTORY, RETRY_DELAY};
use crate::Cluster;
use crate::endpoint::decode;
use crate::observed::Observation;

/// The ids of the registered machines. The registry watch keeps this set current, so that the polling tasks need not
/// read it from the store.
pub(super) type Registered = watch::Sender<BTreeSet<String>>;

const KUBERNETES_INTERVAL: Duration = Duration::from_secs(5);
const AUTOSCALER_INTERVAL: Duration = Duration::from_secs(3);
const VOLUME_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between the disk polls of two machines, which keeps the request rate independent of the cluster's size.
const DISK_PAUSE: Duration = Duration::from_millis(250);

impl Collector {
    pub(super) async fn follow_cluster(self, cluster: Arc<Cluster>) {
        let registry = &cluster.registry;
        let registered = &Registered::default();
        let load = async {
            loop {
                self.report(Observation::StoreIsSlow(!cluster.load.probe(registry).await)).await;
            }
        };
        let units = async {
            let mut backoff = Backoff::new();
            loop {
                let was_prompt = cluster.load.is_prompt();
                if let Err(error) = self.watch_registry(registry, registered).await {
                    let cause = std::error::Error::source(&error).unwrap_or(&error).to_string();
                    self.report(Observation::RegistryFailed(cause)).await;
                }
                backoff.wait_for(&cluster.load, was_prompt).await;
            }
        };
        let tasks = async {
            while self.watch_swarm(registry).await.is_err() {
                sleep(RETRY_DELAY * 5).await;
            }
        };
        tokio::join!(
            load,
            units,
            tasks,
            self.follow_members(&cluster),
            self.poll_health(&cluster, registered),
            self.poll_autoscalers(&cluster),
            self.poll_volumes(&cluster),
            self.poll_kubernetes(&cluster.name),
            self.poll_machines(&cluster, registered)
        );
    }

    async fn poll_kubernetes(&self, cluster: &str) {
        let Some(workstation) = &self.workstation else { return };
        loop {
            let workstation = Arc::clone(workstation);
            let cluster = cluster.to_owned();
            if let Ok(problems) = tokio::task::spawn_blocking(move || workstation.kubernetes(&cluster)).await
            {
                self.report(Observation::Kubernetes(problems)).await;
            }
            sleep(KUBERNETES_INTERVAL).await;
        }
    }

    /// Reports a snapshot of the whole registry, and then watches the registry and reports each change. Returns when
    /// the watch cannot continue.
    async fn watch_registry(
        &self,
        registry: &Registry,
        registered: &Registered,
    ) -> Result<(), RegistryError> {
        let snapshot = registry.snapshot().await?;
        let metadata = metadata(registry).await?;
        let mut watch = registry.watch_all(snapshot.revision).await?;
        registered.send_replace(snapshot.machines.keys().cloned().collect());
        self.report(Observation::Registry(snapshot)).await;
        self.report(Observation::RegistryChanged(metadata)).await;
        if let Ok(members) = registry.members().await {
            self.report(Observation::Joined(members)).await;
        }
        while let Ok(changes) = watch.next().await {
            for change in &changes.changes {
                match change {
                    Change::Machine(id, Some(_)) => registered.send_if_modified(|all| all.insert(id.clone())),
                    Change::Machine(id, None) => registered.send_if_modified(|all| all.remove(id)),
                    _ => false,
                };
            }
            self.report(Observation::RegistryChanged(changes.changes)).await;
        }
        Ok(())
    }

    async fn watch_swarm(&self, registry: &Registry) -> kv_client::Result<()> {
        let mut watcher = registry.client().watch(WatchOptions::prefix(swarm_store::keys::STATE)).await?;
        loop {
            watcher.next().await?;
            self.swarm_changed.send_replace(());
        }
    }

    async fn poll_autoscalers(&self, cluster: &Cluster) {
        let mut last = Vec::new();
        loop {
            cluster.load.admit().await;
            if let Ok(response) = cluster.get(Request::get("/autoscale")).await
                && let Ok(AutoscalerList { autoscalers }) = decode(response).await
                && autoscalers != last
            {
                last.clone_from(&autoscalers);
                self.report(Observation::Autoscalers(autoscalers)).await;
            }
            sleep(AUTOSCALER_INTERVAL).await;
        }
    }

    /// Polls the volumes. A manager that is too old to list them, or that does not answer, changes nothing.
    async fn poll_volumes(&self, cluster: &Cluster) {
        loop {
            cluster.load.admit().await;
            if let Ok(response) = cluster.get(Request::get("/volumes")).await
                && let Ok(listing) = decode(response).await
            {
                self.report(Observation::Volumes(listing)).await;
            }
            sleep(VOLUME_INTERVAL).await;
        }
    }

    async fn poll_machines(&self, cluster: &Cluster, registered: &Registered) {
        loop {
            let _ = registered.subscribe().wait_for(|all| !all.is_empty()).await;
            let machines = registered.borrow().clone();
            for id in machines {
                cluster.load.admit().await;
                let request = Request::get(&format!("{HISTORY}?{DISK_QUERY}&machineID={id}"));
                if let Ok(response) = cluster.get(request).await
                    && let Ok(history) = decode(response).await
                {
                    self.report_disk(&id, history).await;
                }
                sleep(DISK_PAUSE).await;
            }
            sleep(DISK_INTERVAL).await;
            cluster.load.admit().await;
            if let Ok(members) = cluster.registry.members().await {
                self.report(Observation::Joined(members)).await;
            }
        }
    }
}

/// Reads the machine metadata that was set at run time. The dashboard needs a separate copy, because a registry
/// snapshot has this metadata only merged into the machine records. It would be lost from there when a machine
/// registers again and its record is replaced.
async fn metadata(registry: &Registry) -> Result<Vec<Change>, RegistryError> {
    let pairs = registry.client().get_prefix(registry.keys().settings()).await?.kvs;
    let changes = pairs.iter().filter_map(|pair| match registry.keys().parse(&pair.key)? {
        Key::Metadata(id, key) => {
            Some(Change::Metadata(id, key, Some(String::from_utf8_lossy(&pair.value).into())))
        }
        _ => None,
    });
    Ok(changes.collect())
}
