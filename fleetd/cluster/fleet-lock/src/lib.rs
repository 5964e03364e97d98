//! Lets the machines of a cluster restart one at a time. This crate implements the server side of the FleetLock
//! protocol, and the update state that machines share. [`hostos_api::update`] lists the routes, and fleetd accepts and
//! authenticates the connections.
//!
//! A client repeats `pre-reboot` until it gets 200, restarts, and repeats `steady-state` until it gets 200. For a
//! machine of the cluster the first also checks the store's quorum and drains the machine; the second ends the drain
//! and waits for its units. Both wait for its swarm tasks and its [`kubernetes`] node too.
//! A lock never expires: a machine that does not return must stop the others.
//!
//! | key | value |
//! | --- | --- |
//! | `com.coreos.airlock/groups/GROUP/v1/semaphore` | `{"total_slots":1,"holders":[ID]}`, shared with airlock |
//! | `PREFIX/update/restarts` | what is known of each holder |
//! | `PREFIX/update/status/MACHINE` | [`hostos_api::update::Status`] |
//! | `PREFIX/update/rejected/DIGEST` | [`hostos_api::update::Rejection`] |
//!
//! Because the server drains and checks the quorum, machines and `rmachine upgrade` are plain FleetLock clients.

mod error;
pub mod kubernetes;
mod lock;
mod quorum;
mod restart;
mod routes;
mod stored;
mod swarm;

use fleet_registry::{Key, Registry, RegistryError};

pub use hostos_api::update::PROTOCOL_HEADER;
pub use routes::Request;
pub use swarm::Slots;

/// A stateless handler that answers requests from the store.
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

    /// Makes the coordinator wait for swarm tasks too. If `slots` is `None`, no lock is granted or released.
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
    // A restart is recorded before its drain begins and until it has ended, so the drain is read last.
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
