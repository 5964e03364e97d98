//! Determines which pod has which address.
//!
//! The API lags: a new pod has no address there, and an old pod may show an address that has been reassigned. So for
//! this node's pods, the runtime's addresses take precedence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use crate::{Node, Pod};

pub(crate) fn owners<'a>(pods: &[&'a Pod], node: &Node) -> BTreeMap<Ipv4Addr, &'a Pod> {
    let mut pods: Vec<&Pod> = pods.iter().copied().filter(|pod| !pod.spec.host_network).collect();
    // Of two pods that show one address, the later in this order gets it.
    pods.sort_by_key(|pod| (pod.metadata.deletion_timestamp.is_none(), &pod.metadata.creation_timestamp));

    let mut by_uid = BTreeMap::new();
    for &pod in &pods {
        by_uid
            .extend(pod.metadata.annotations.mirror.iter().map(|uid| ((&pod.metadata.namespace, uid), pod)));
    }
    // An annotation never overrides a real UID.
    by_uid.extend(pods.iter().map(|&pod| ((&pod.metadata.namespace, &pod.metadata.uid), pod)));
    let mut owners = BTreeMap::new();
    for (address, sandbox) in &node.sandboxes {
        owners.extend(by_uid.get(&(&sandbox.namespace, &sandbox.uid)).map(|pod| (*address, *pod)));
    }

    let placed: BTreeSet<&String> = owners.values().map(|pod| &pod.metadata.uid).collect();
    for pod in pods.into_iter().filter(|pod| !placed.contains(&pod.metadata.uid)) {
        let Ok(address) = pod.status.pod_ip.parse() else { continue };
        let has_ended = matches!(pod.status.phase.as_str(), "Succeeded" | "Failed");
        if !has_ended && !node.sandboxes.contains_key(&address) {
            owners.insert(address, pod);
        }
    }
    owners
}
