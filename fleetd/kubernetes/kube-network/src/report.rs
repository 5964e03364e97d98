//! Keeps the [annotations](kube_core::annotations) of this node's Node object up to date, and restores them if the node
//! registers again.

use std::collections::BTreeMap;
use std::time::Duration;

use kube_client::objects::{Node, Object as _};
use kube_client::{Cache, Client};
use serde_json::{Map, json};
use tokio::sync::watch;

/// The minimum time between two writes. It usually lets the cache reflect the first write before the second is made.
const INTERVAL: Duration = Duration::from_secs(1);

/// The desired annotations. Until this process sets an annotation, any value from an earlier process is kept.
#[derive(Clone, Default)]
pub(crate) struct Report {
    annotations: watch::Sender<BTreeMap<&'static str, String>>,
}

impl Report {
    /// Sets an annotation, or removes it if `value` is empty. Returns whether the value changed.
    pub(crate) fn set(&self, name: &'static str, value: &str) -> bool {
        self.annotations.send_if_modified(|all| all.insert(name, value.to_owned()).as_deref() != Some(value))
    }

    /// Keeps the annotations of the Node `name` up to date. Never returns.
    pub(crate) async fn publish(&self, kubelet: &Client, name: &str, mut nodes: Cache<Node>) {
        let mut desired = self.annotations.subscribe();
        let mut is_failing = false;
        loop {
            let mut changes = Map::new();
            if let Some(node) = nodes.borrow_and_update().get(name) {
                for (key, value) in desired.borrow_and_update().iter() {
                    if node.metadata.annotation(key) != value {
                        changes.insert((*key).to_owned(), json!(Some(value).filter(|it| !it.is_empty())));
                    }
                }
            }
            if changes.is_empty() {
                tokio::select! {
                    _ = desired.changed() => {}
                    () = crate::changed(&mut nodes) => {}
                }
                continue;
            }
            let patch = json!({"metadata": {"annotations": changes}});
            let written = kubelet.patch(&format!("{}/{name}", Node::PATH), &patch).await;
            if let (Err(error), false) = (&written, is_failing) {
                tracing::warn!(error = %error_causes::with_causes(error), "could not annotate the node; trying again");
            }
            is_failing = written.is_err();
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
