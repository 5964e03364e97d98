//! Runs on the managers, and keeps each Node object in sync with its machine. A Node is cordoned and drained while
//! fleet drains the machine, labelled as control plane while the machine is a manager, and deleted once the machine is
//! removed.
//!
//! Every step is safe to repeat, so all managers do this work and need no leader. `fleet-lock` waits for the key
//! `drained/ID` to learn that a drain has finished.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use fleet_lock::kubernetes::{DRAINED, NODES, PREFIX};
use fleet_registry::Key;
use kube_client::objects::{Node, Pod};
use kube_client::{Cache, Client};
use kube_core::annotations::FLOATING_ADDRESSES;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::files;
use crate::forwarder::Forwarder;
use crate::store::Store;

/// The annotation that marks a cordon as ours, so that an administrator's cordon is never removed.
const CORDONED: &str = "rmachine.io/cordoned";
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(crate) struct Nodes {
    pub(crate) client: Client,
    pub(crate) cache: Cache<Node>,
    pub(crate) store: watch::Receiver<Store>,
    pub(crate) forwarder: Arc<Forwarder>,
}

impl Nodes {
    /// Reconciles the Nodes until the future is dropped.
    pub(crate) async fn run(mut self) {
        let _ = self.cache.wait_for(|nodes| nodes.is_synced()).await;
        loop {
            self.cache.mark_unchanged();
            let store = self.store.borrow().clone();
            let idle = self.pass(&store).await.unwrap_or_else(|error| {
                tracing::warn!(error = %format!("{error:#}"), "nodes do not follow their machines; trying again");
                None
            });
            let Some(revision) = idle else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let settings = store.registry.keys().settings();
            tokio::select! {
                () = tokio::time::sleep(IDLE_INTERVAL) => {}
                Ok(()) = self.cache.changed() => {}
                () = store.changed(&settings, revision) => {}
                () = store.changed(NODES, revision) => {}
                () = store.changed(floating_core::PREFIX, revision) => {}
            }
        }
    }

    /// Reconciles the Nodes once. Returns the revision that was read, or `None` if another pass is needed soon.
    async fn pass(&self, store: &Store) -> Result<Option<i64>> {
        let kv = store.client();
        let keys = store.registry.keys();
        let ours = kv.get_prefix(PREFIX).await?;
        let settings = kv.get_prefix(keys.settings()).await?.kvs;
        let is_set = |key: Key| settings.iter().any(|pair| keys.parse(&pair.key).as_ref() == Some(&key));
        let nodes = self.cache.borrow().clone();
        let managers = files::load_running()?.managers;
        let floating = store.floating_addresses().await?.join(",");
        let mut is_done = true;
        for pair in &ours.kvs {
            let key = String::from_utf8_lossy(&pair.key);
            let Some(name) = key.strip_prefix(NODES) else { continue };
            let id = String::from_utf8_lossy(&pair.value).into_owned();
            let node = nodes.get(name);
            let path = format!("/api/v1/nodes/{name}");
            let drained = format!("{DRAINED}{id}");
            let was_drained = ours.kvs.iter().any(|pair| pair.key == drained.as_bytes());
            let is_draining = is_set(Key::Drain(id.clone()));
            let is_removed = is_set(Key::Removed(id));
            let manager = node.and_then(Node::internal_ip).filter(|address| managers.contains(address));
            let addresses = if manager.is_some() { floating.as_str() } else { "" };
            let patch = node.and_then(|node| {
                change(node, is_draining, manager.is_some()).or_else(|| annotate(node, addresses))
            });
            // The node name stays bound to a removed machine, so its Node is deleted again if its kubelet registers
            // again.
            if is_removed && node.is_some() {
                self.client.delete(&path).await?;
                tracing::info!(node = name, "node of a removed machine deleted");
            } else if let Some(patch) = patch {
                self.client.patch(&path, &patch).await?;
                is_done = false;
            } else if is_draining && !was_drained {
                if self.evict(name).await? {
                    kv.put(drained, "").await?;
                    tracing::info!(node = name, "node drained");
                } else {
                    is_done = false;
                }
            } else if !is_draining && was_drained {
                let is_back = match manager {
                    Some(address) => self.forwarder.probe(address).await,
                    None => true,
                };
                if is_back && node.is_none_or(Node::is_ready) {
                    kv.delete(drained).await?;
                } else {
                    is_done = false;
                }
            }
        }
        Ok(is_done.then(|| ours.header.unwrap_or_default().revision))
    }

    /// Evicts a node's pods, and returns whether all evictable pods are gone.
    async fn evict(&self, node: &str) -> Result<bool> {
        let mut pods =
            self.client.list::<Pod>(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await?;
        pods.retain(moves);
        for pod in pods.iter().map(|pod| &pod.metadata).filter(|pod| pod.deletion_timestamp.is_none()) {
            match self.client.evict(&pod.namespace, &pod.name).await {
                // A disruption budget forbids the eviction for now.
                Err(error) if error.code() == Some(429) => {}
                Err(error) => tracing::warn!(pod = pod.key(), %error, "pod could not be evicted"),
                Ok(()) => {}
            }
        }
        Ok(pods.is_empty())
    }
}

/// The patch that a Node needs, if any.
fn change(node: &Node, is_draining: bool, is_manager: bool) -> Option<Value> {
    let cordon = |mark: Option<&str>| json!({ "metadata": { "annotations": { CORDONED: mark } }, "spec": { "unschedulable": mark.is_some() } });
    if is_draining && !node.spec.unschedulable {
        Some(cordon(Some("true")))
    } else if !is_draining && node.metadata.annotations.contains_key(CORDONED) {
        Some(cordon(None))
    } else {
        let label = json!({ "metadata": { "labels": { CONTROL_PLANE: is_manager.then_some("") } } });
        (node.metadata.labels.contains_key(CONTROL_PLANE) != is_manager).then_some(label)
    }
}

/// Returns the patch that annotates a Node with the floating addresses it may hold, or `None` if the annotation is
/// already correct.
fn annotate(node: &Node, addresses: &str) -> Option<Value> {
    let value = (!addresses.is_empty()).then_some(addresses);
    (node.metadata.annotation(FLOATING_ADDRESSES) != addresses)
        .then(|| json!({ "metadata": { "annotations": { FLOATING_ADDRESSES: value } } }))
}

/// Returns whether a drain evicts this pod. A pod without a controller is not evicted, because nothing would recreate
/// it. It runs again when its node returns.
fn moves(pod: &Pod) -> bool {
    let controller = pod.metadata.owner_references.iter().find(|owner| owner.controller);
    controller.is_some_and(|owner| owner.kind != "DaemonSet" && owner.kind != "Node")
        && !["Succeeded", "Failed"].contains(&pod.status.phase.as_str())
}

#[cfg(test)]
mod tests {
    use kube_client::objects::Object as _;

    use super::*;

    #[test]
    fn only_our_own_cordon_is_undone() {
        let node = |value| Node::decode(value).expect("a node");
        let cordon = change(&node(json!({})), true, false).expect("a cordon");
        assert_eq!(cordon["spec"]["unschedulable"], true);
        assert_eq!(change(&node(cordon.clone()), true, false), None);
        assert_eq!(change(&node(cordon), false, false).expect("an uncordon")["spec"]["unschedulable"], false);
        let administrators = node(json!({ "spec": { "unschedulable": true } }));
        assert_eq!(
            [true, false].map(|is_draining| change(&administrators, is_draining, false)),
            [None, None]
        );
    }

    #[test]
    fn a_drain_moves_the_pods_that_start_elsewhere() {
        let pod = |kind: &str, phase: &str| {
            let owner = json!({ "kind": kind, "controller": !kind.is_empty() });
            Pod::decode(json!({ "metadata": { "ownerReferences": [owner] }, "status": { "phase": phase } }))
                .expect("a pod")
        };
        assert!(moves(&pod("ReplicaSet", "Running")) && moves(&pod("Job", "Pending")));
        assert!(
            !moves(&pod("DaemonSet", "Running"))
                && !moves(&pod("", "Running"))
                && !moves(&pod("Job", "Succeeded"))
        );
    }
}
