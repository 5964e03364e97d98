//! Checks whether this node supports encrypted networks, and takes part in the exchange of public keys.

use std::path::Path;

use engine_node_api::encryption::{PublicKeys, is_public};
use swarm_store::{KeyedMesh, MachineStore};
use tokio::sync::watch;

use crate::retry;

/// Returns whether a new swarm on this host encrypts its networks by default. That requires a public data path
/// `address`, and a kernel that supports WireGuard. This call blocks.
pub fn encrypts_by_default(address: std::net::IpAddr) -> bool {
    is_public(address) && has_wireguard()
}

/// Returns whether the kernel has the module `wireguard` or can load it. The module is not loaded here, because that
/// would use memory on every node.
pub fn has_wireguard() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let lists_it = |root: &&str| {
        let list = std::fs::read_to_string(Path::new(root).join(release.trim()).join("modules.dep"));
        list.is_ok_and(|list| list.contains("/wireguard.ko"))
    };
    Path::new("/sys/module/wireguard").exists() || ["/lib/modules", "/usr/lib/modules"].iter().any(lists_it)
}

/// Returns the other nodes' public keys. Several nodes can share an address, because a departed node stays listed until
/// `node rm`. In that case, the key comes from the node that is up.
pub(super) fn public_keys(all: &KeyedMesh, machine: &str) -> PublicKeys {
    let others = all.mesh.endpoints.values().filter(|endpoint| endpoint.machine != machine);
    let mut keyed: Vec<_> = others.filter_map(|it| Some((it, all.public_keys.get(&it.machine)?))).collect();
    keyed.sort_by_key(|(endpoint, _)| endpoint.ready);
    let mut keys = PublicKeys::new();
    keys.extend(keyed.into_iter().filter_map(|(it, key)| Some((it.host.parse().ok()?, key.clone()))));
    keys
}

/// Keeps the engine's latest public key in the store.
pub(super) async fn store_key(store: &MachineStore, mut changes: watch::Receiver<Option<String>>) {
    let mut resumed = store.resumed();
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = resumed.changed() => {}
        }
        let key = changes.borrow_and_update().clone();
        if let Some(key) = key {
            retry(|| store.announce_key(&key)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::mesh::{Endpoint, Owner};

    use super::*;

    #[test]
    fn an_address_has_the_key_of_the_node_that_is_up() {
        let mut all = KeyedMesh::default();
        for (machine, host, ready) in [("own", 1, true), ("a", 2, false), ("b", 2, true), ("c", 2, false)] {
            let endpoint = Endpoint {
                network_id: "net".into(),
                address: [10, 0, 0, 1].into(),
                owner: Owner::Balancer,
                machine: machine.into(),
                host: format!("192.0.2.{host}"),
                name: String::new(),
                aliases: Vec::new(),
                ready,
            };
            all.mesh.endpoints.insert(machine.into(), endpoint);
            all.public_keys.insert(machine.into(), format!("key of {machine}"));
        }
        assert_eq!(public_keys(&all, "own"), PublicKeys::from([([192, 0, 2, 2].into(), "key of b".into())]));
    }
}
