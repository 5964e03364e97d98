//! Tracks endpoints that have released their addresses, but whose interfaces may still exist.
//!
//! A network namespace outlives its container while the kernel still has data to send to a slow client, which can take
//! minutes. The old interface stays up, so that the client receives everything. When a new endpoint gets the same
//! address, the old interface is taken down, because it would otherwise answer in place of the new endpoint.

use std::sync::{Mutex, MutexGuard};

use engine_core::Result;
use engine_net::dual_stack::model::Endpoint;
use engine_net::dual_stack::{Netns, bridge};

use super::Networks;

/// The maximum number of remembered endpoints, beyond which the oldest is dropped. Endpoints accumulate only if their
/// addresses are never reused.
const LIMIT: usize = 1024;

#[derive(Default)]
pub(super) struct Predecessors {
    endpoints: Mutex<Vec<Endpoint>>,
}

impl Predecessors {
    pub(super) fn add(&self, endpoint: &Endpoint) {
        let mut all = self.lock();
        if all.len() == LIMIT {
            all.remove(0);
        }
        all.push(endpoint.clone());
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Endpoint>> {
        self.endpoints.lock().expect("no code panics holding it")
    }
}

fn share_an_address(old: &Endpoint, new: &Endpoint) -> bool {
    let is_reused = |address| new.addresses().any(|own| own == address);
    old.network == new.network && (old.mac == new.mac || old.addresses().any(is_reused))
}

impl Networks {
    /// Ensures that only the new endpoint receives the traffic for its addresses. Blocking.
    pub(crate) fn supersede(&self, namespace: &Netns, new: &Endpoint) {
        let found: Vec<_> =
            self.predecessors.lock().extract_if(.., |old| share_an_address(old, new)).collect();
        self.close_ports(&found);
        if found.iter().any(|old| old.mac != new.mac)
            && let Err(error) = namespace.advertise(new)
        {
            tracing::warn!(container = %new.container, %error, "could not announce the MAC address");
        }
    }

    /// Takes down all lingering interfaces at shutdown, because the next engine process would not know about them.
    pub(crate) fn close_predecessors(&self) {
        let all = std::mem::take(&mut *self.predecessors.lock());
        self.close_ports(&all);
    }

    fn close_ports(&self, endpoints: &[Endpoint]) {
        for error in endpoints.iter().filter_map(|endpoint| self.close_port(endpoint).err()) {
            tracing::warn!(%error, "could not take down the interface of an ended container");
        }
    }

    fn close_port(&self, endpoint: &Endpoint) -> Result<()> {
        let is_overlay = self.all().get(&endpoint.network).is_some_and(|network| network.is_overlay());
        if is_overlay {
            return self.overlays.close_port(endpoint);
        }
        Ok(bridge::close_port(&endpoint.host_interface)?)
    }
}
