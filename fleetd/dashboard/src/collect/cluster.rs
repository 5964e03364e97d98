//! Follows a cluster: fleet's registry by a watch; autoscalers, certificates and disks by polling.

use std::sync::Arc;
use std::time::Duration;

use fleet_api::autoscale::AutoscalerList;
use fleet_registry::{Change, Key, Registry, RegistryError};
use kv_client::WatchOptions;
use tokio::time::sleep;

use super::{Collector, DISK_INTERVAL, DISK_QUERY, RETRY_DELAY};
use crate::Cluster;
use crate::endpoint::decode;
use crate::observed::Observation;

const AUTOSCALER_INTERVAL: Duration = Duration::from_secs(3);
/// Between two machines, so that a large cluster costs no more in a second than a small one.
const DISK_PAUSE: Duration = Duration::from_millis(250);

impl Collector {
    pub(super) async fn follow_cluster(self, cluster: Arc<Cluster>) {
        let registry = &cluster.registry;
        let units = async {
            while let Err(error) = self.watch_registry(registry).await {
                let cause = std::error::Error::source(&error).unwrap_or(&error).to_string();
                self.report(Observation::RegistryFailed(cause)).await;
                sleep(RETRY_DELAY).await;
            }
        };
        let tasks = async {
            while self.watch_swarm(registry).await.is_err() {
                sleep(RETRY_DELAY * 5).await;
            }
        };
        tokio::join!(
            units,
            tasks,
            self.follow_members(&cluster),
            self.poll_health(&cluster),
            self.poll_autoscalers(&cluster),
            self.poll_machines(&cluster)
        );
    }

    async fn watch_registry(&self, registry: &Registry) -> Result<(), RegistryError> {
        loop {
            let snapshot = registry.snapshot().await?;
            let mut watch = registry.watch_all(snapshot.revision).await?;
            self.report(Observation::Registry(snapshot)).await;
            if let Ok(members) = registry.members().await {
                self.report(Observation::Joined(members)).await;
            }
            while let Ok(changes) = watch.next().await {
                self.report(Observation::RegistryChanged(with_metadata(registry, changes.changes).await?))
                    .await;
            }
            sleep(RETRY_DELAY).await;
        }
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
            if let Ok(response) = cluster.get("/fleet/v1/autoscale").await
                && let Ok(AutoscalerList { autoscalers }) = decode(response).await
                && autoscalers != last
            {
                last.clone_from(&autoscalers);
                self.report(Observation::Autoscalers(autoscalers)).await;
            }
            sleep(AUTOSCALER_INTERVAL).await;
        }
    }

    async fn poll_machines(&self, cluster: &Cluster) {
        let (registry, keys) = (&cluster.registry, cluster.registry.keys());
        loop {
            for pair in registry.client().get_prefix(keys.machines()).await.unwrap_or_default().kvs {
                if let Some(Key::Machine(id)) = keys.parse(&pair.key)
                    && let Ok(response) = cluster.get(&format!("/fleet/v1{DISK_QUERY}&machineID={id}")).await
                    && let Ok(history) = decode(response).await
                {
                    self.report_disk(&id, history).await;
                }
                sleep(DISK_PAUSE).await;
            }
            sleep(DISK_INTERVAL).await;
            if let Ok(members) = registry.members().await {
                self.report(Observation::Joined(members)).await;
            }
        }
    }
}

/// A machine's record lacks the metadata that was set at run time, so that is repeated after each registration.
async fn with_metadata(registry: &Registry, mut changes: Vec<Change>) -> Result<Vec<Change>, RegistryError> {
    let mut repeated = Vec::new();
    for change in &changes {
        if let Change::Machine(id, Some(_)) = change {
            let metadata = registry.desired_of(id).await?.metadata;
            repeated.extend(
                metadata.into_iter().map(|(key, value)| Change::Metadata(id.clone(), key, Some(value))),
            );
        }
    }
    changes.append(&mut repeated);
    Ok(changes)
}
