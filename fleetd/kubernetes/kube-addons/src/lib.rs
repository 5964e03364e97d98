//! The add-ons that users expect of a Kubernetes cluster in addition to the API server, the controller manager, the
//! scheduler and kubelet. The add-ons run as tasks inside kubed.
//!
//! Every manager runs all these tasks, without a leader: pure functions turn the caches into idempotent writes, and all
//! managers compute the same writes. A worker writes only an annotation of its own Node.

mod access;
mod balancer;
mod defaults;
mod dns_endpoints;
mod metrics;
mod volumes;
mod writes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_client::objects::{Object, PersistentVolume, PersistentVolumeClaim, Untyped};
use kube_client::{BoxFuture, Caches, Client};
use kube_core::Settings;
use tokio::time::sleep;

pub use crate::volumes::LocalVolume;
use crate::writes::Writer;

/// The delay before the next round, which lets a burst of changes and our own writes reach the caches.
const SETTLE: Duration = Duration::from_millis(100);

/// PEM files of a manager. They are read again for each connection.
#[derive(Debug, Clone)]
pub struct Files {
    /// Kubernetes' CA, which signed the kubelets' certificates.
    pub ca: PathBuf,
    /// The certificate and key with which to call kubelets.
    pub admin: PathBuf,
    /// The certificate and key with which the metrics API is served.
    pub serving: PathBuf,
    /// The CA that signed the API server's front-proxy certificate.
    pub front_proxy_ca: PathBuf,
}

/// Runs the per-node tasks until the future is dropped. `kubelet` is a client that authenticates as the node `name`.
pub fn run_node(client: Client, kubelet: Client, name: String) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (cache, watching) = client.cache(PersistentVolume::PATH);
        let root = Path::new(kube_core::layout::DIRECTORY).join(volumes::DIRECTORY);
        tokio::join!(watching, volumes::keep_directories(cache, &kubelet, &name, &root));
    })
}

/// Runs a manager's additional tasks until the future is dropped. `client` has an administrator's rights.
pub fn run_manager(
    client: Client,
    caches: Caches,
    settings: &Settings,
    files: Files,
) -> BoxFuture<'static, ()> {
    let settings = settings.clone();
    Box::pin(async move {
        let metrics = metrics::serve(client.clone(), caches.nodes.clone(), files);
        tokio::join!(access::grant(&client), metrics, control(&client, caches, &settings));
    })
}

async fn control(client: &Client, caches: Caches, settings: &Settings) {
    let Caches { mut nodes, mut services, endpoint_slices: mut slices } = caches;
    let (mut record, first) = client.cache::<Untyped>(&defaults::record_watch());
    let (mut api, second) = client.cache::<Untyped>(defaults::API_SERVICES);
    let (mut classes, third) = client.cache::<Untyped>(volumes::CLASSES);
    let (mut claims, fourth) = client.cache::<PersistentVolumeClaim>(PersistentVolumeClaim::PATH);
    let (mut volumes, fifth) = client.cache::<PersistentVolume>(PersistentVolume::PATH);
    let rounds = async {
        let mut writer = Writer::default();
        loop {
            let mut plan = Vec::new();
            {
                let nodes = nodes.borrow_and_update();
                let services = services.borrow_and_update();
                let slices = slices.borrow_and_update();
                let record = record.borrow_and_update();
                let api = api.borrow_and_update();
                let classes = classes.borrow_and_update();
                let claims = claims.borrow_and_update();
                let volumes = volumes.borrow_and_update();
                if nodes.is_synced() && services.is_synced() && slices.is_synced() && record.is_synced() {
                    plan.extend(defaults::plan(&record, &api, &services, settings));
                    plan.extend(dns_endpoints::plan(&nodes, &services, &slices));
                    if defaults::has_load_balancer(&record) {
                        plan.extend(balancer::plan(&nodes, &services, &slices));
                    }
                }
                if nodes.is_synced() && classes.is_synced() && volumes.is_synced() {
                    plan.extend(volumes::plan(&nodes, &classes, &claims, &volumes));
                }
            }
            let again = writer.perform(client, plan).await;
            tokio::select! {
                Ok(()) = nodes.changed() => {}
                Ok(()) = services.changed() => {}
                Ok(()) = slices.changed() => {}
                Ok(()) = record.changed() => {}
                Ok(()) = api.changed() => {}
                Ok(()) = classes.changed() => {}
                Ok(()) = claims.changed() => {}
                Ok(()) = volumes.changed() => {}
                () = sleep(again) => {}
            }
            sleep(SETTLE).await;
        }
    };
    tokio::join!(first, second, third, fourth, fifth, rounds);
}

#[cfg(test)]
fn snapshot<T: Object>(objects: &[serde_json::Value]) -> kube_client::Snapshot<T> {
    objects.iter().map(|object| T::decode(object.clone()).unwrap()).collect()
}
