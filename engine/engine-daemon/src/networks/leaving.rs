//! Tracks containers that have exited but still hold their addresses and ports.
//!
//! Clients learn of an exit before the clean-up, and may immediately remove the network or start another container on
//! the same port. Such a request waits here, but only for the containers that it conflicts with.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use engine_api::network::EndpointSettings;
use engine_core::network::ports;
use engine_core::record::Record;
use tokio::sync::watch;

/// How long a request waits for exited containers to release their resources. After that, the request continues and
/// reports the conflict.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The resources that exited containers still hold, by container ID.
#[derive(Default)]
pub(crate) struct Leaving {
    by_container: watch::Sender<BTreeMap<String, Held>>,
}

struct Held {
    /// The names of the container's networks.
    networks: BTreeSet<String>,
    ports: BTreeSet<u16>,
}

impl Leaving {
    /// Registers an exited container. Call it before clients can see the exit.
    pub(crate) fn begin(&self, record: &Record) {
        let held = Held {
            networks: record.networks.keys().cloned().collect(),
            ports: record.published.iter().map(|port| port.host_port).collect(),
        };
        self.by_container.send_modify(|all| drop(all.insert(record.id.clone(), held)));
    }

    pub(crate) fn end(&self, container: &str) {
        self.by_container.send_if_modified(|all| all.remove(container).is_some());
    }

    /// Waits until all exited containers have left a network.
    pub(crate) async fn vacate_network(&self, name: &str) {
        self.wait_for(|_, held| held.networks.contains(name)).await;
    }

    /// Waits for other exited containers that may still hold a port or address that `record` requests.
    pub(crate) async fn make_way_for(&self, record: &Record) {
        if self.by_container.borrow().is_empty() {
            return;
        }
        let requests = ports::requested(record).unwrap_or_default();
        let ranges: Vec<RangeInclusive<u16>> = requests.into_iter().filter_map(|port| port.range).collect();
        self.wait_for(|id, held| {
            let has_port = held.ports.iter().any(|port| ranges.iter().any(|range| range.contains(port)));
            let has_address =
                held.networks.iter().filter_map(|name| record.networks.get(name)).any(names_address);
            id != record.id && (has_port || has_address)
        })
        .await;
    }

    async fn wait_for(&self, is_in_the_way: impl Fn(&str, &Held) -> bool) {
        let mut all = self.by_container.subscribe();
        let cleared = all.wait_for(|all| !all.iter().any(|(id, held)| is_in_the_way(id, held)));
        let _ = tokio::time::timeout(TIMEOUT, cleared).await;
    }
}

fn names_address(settings: &EndpointSettings) -> bool {
    settings
        .ipam_config
        .as_ref()
        .is_some_and(|ipam| !ipam.ipv4_address.is_empty() || !ipam.ipv6_address.is_empty())
}
