//! Lets the machines of a cluster restart one at a time. This crate implements the server side of the FleetLock
//! protocol, and the update state that machines share. [`hostos_api::update`] lists the routes, and fleetd accepts and
//! authenticates the connections.
//!
//! A client repeats `pre-reboot` until it gets 200, restarts, and repeats `steady-state` until it gets 200. If the
//! client is a machine of the cluster, `pre-reboot` also checks the store's quorum and drains the machine, and
//! `steady-state` ends the drain and waits for the machine's units. Both requests also wait for the machine's swarm
//! tasks and its [`kubernetes`] node. If a machine does not come back, the others wait for a day. If a second
//! one does not, they stop restarting.
//!
//! | key | value |
//! | --- | --- |
//! | `com.coreos.airlock/groups/GROUP/v1/semaphore` | `{"total_slots":1,"holders":[ID]}`, shared with airlock |
//! | `PREFIX/update/restarts` | what is known of each holder |
//! | `PREFIX/update/two-managers` | empty; it lets either of two managers restart, although the store then pauses |
//! | `PREFIX/update/status/MACHINE` | [`hostos_api::update::Status`] |
//! | `PREFIX/update/rejected/DIGEST` | [`hostos_api::update::Rejection`] |
//! | `PREFIX/update/upgrade` | [`upgrade::Upgrade`], the operation that `rmachine upgrade` stores |
//! | `PREFIX/update/removal` | [`removal::Removal`], the operation that `rmachine rm` and `cluster leave` store |
//!
//! The server does the draining and the quorum check, so the machines and `rmachine upgrade` can be plain FleetLock
//! clients.

mod error;
pub mod kubernetes;
mod lock;
mod quorum;
pub mod removal;
mod restart;
mod routes;
mod stored;
mod swarm;
pub mod upgrade;

use fleet_registry::{Key, Registry, RegistryError};

pub use hostos_api::update::PROTOCOL_HEADER;
pub use routes::Request;
pub use swarm::Slots;

/// A handler for lock and update requests. All of its persistent state is in the store.
pub struct Coordinator<'a> {
    registry: &'a Registry,
    now: u64,
    slots: Option<Slots>,
}

impl<'a> Coordinator<'a> {
    /// A coordinator for one request at `now`, in seconds since 1970.
    #[must_use]
    pub fn new(registry: &'a Registry, now: u64) -> Self {
        Self { registry, now, slots: Some(Slots::default()) }
    }

    /// Makes the coordinator wait for swarm tasks too. Pass `None` if the tasks could not be read. Clients can then
    /// neither take nor release a lock.
    #[must_use]
    pub fn with_swarm(self, slots: Option<Slots>) -> Self {
        Self { slots, ..self }
    }

    fn key(&self, name: &str) -> String {
        key(self.registry, name)
    }
}

/// Whether a machine is drained for another reason than a restart under the lock.
///
/// # Errors
/// Fails if the store does not answer.
pub async fn is_drained_by_operator(registry: &Registry, machine: &str) -> Result<bool, RegistryError> {
    // A restart's record exists from before its drain begins until after the drain ends, so the drain is read last.
    let stored = registry.client().get(key(registry, "restarts")).await?.unwrap_or_default();
    let restarts: Vec<restart::Restart> = serde_json::from_slice(&stored.value).unwrap_or_default();
    if restarts.iter().any(|restart| restart.drains && restart.holder.client.id == machine) {
        return Ok(false);
    }
    Ok(registry.client().get(registry.keys().text(&Key::Drain(machine.to_owned()))).await?.is_some())
}

fn key(registry: &Registry, name: &str) -> String {
    format!("{}update/{name}", registry.keys().all())
}
