//! The interface through which the host program gives an endpoint the list of machines and connections to their
//! engines.

use std::pin::Pin;

use swarm_api::{NodeRole, NodeSpec};
use swarm_core::State;
use swarm_core::placement::{Holder, Ledger, Reservation, Reservations, candidates};

use crate::Settings;

/// What the asynchronous methods of [`Cluster`] return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
/// A connection of a client, or to an engine.
pub type Stream = net_transport::Stream;

/// The source of an endpoint's machines. The endpoint sets all deadlines, and shows the error messages to its users.
pub trait Cluster: Send + Sync {
    /// Reloads the members and settings.
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>>;
    /// The members as last known.
    fn members(&self) -> Vec<Member>;
    /// The settings as last known.
    fn settings(&self) -> Result<Settings, String>;
    /// Opens a connection to a member's engine.
    fn connect<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, Result<Stream, String>>;
    /// Reserves a container name, so that the cluster's other endpoints cannot assign it.
    fn claim<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Claim> {
        Box::pin(async { Claim::Unguarded })
    }
    /// Whether a member has told the cluster of a local volume of this name. The answer outlasts the member's outage.
    fn has_reported_volume(&self, _machine: &str, _name: &str) -> bool {
        false
    }
}

/// The outcome of [`Cluster::claim`].
pub enum Claim {
    /// This endpoint holds the name until it awaits or drops the future.
    Held(BoxFuture<'static, ()>),
    /// Another endpoint is assigning the name to a container.
    Taken,
    /// There are no other endpoints, or they cannot be reached.
    Unguarded,
}

/// A machine with an engine.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// The machine's id, which is unique in the cluster.
    pub id: String,
    /// The name to use until the machine's engine has reported its own.
    pub name: String,
    /// The IP address or host name at which the machine's published ports are reached.
    pub host: String,
    /// Whether the endpoint runs on this machine.
    pub is_local: bool,
    /// Whether the cluster has lost contact with this machine.
    pub is_absent: bool,
    /// The machine's labels, availability and role. Swarm-mode requests are sent only to managers, because workers are
    /// not trusted with them.
    pub spec: NodeSpec,
    /// The resources that tasks and units reserve on this machine.
    pub reserved: Reservation,
}

impl Member {
    /// Creates the member for an entry of a discovery list. All listed engines have the same rights.
    pub fn listed(entry: &str, host: &str) -> Self {
        let spec = NodeSpec { role: NodeRole::Manager, ..NodeSpec::default() };
        Self { id: entry.to_owned(), name: entry.to_owned(), host: host.to_owned(), spec, ..Self::default() }
    }

    /// Creates a member for each node of a swarm. A member gets the same availability that the scheduler uses when it
    /// places services.
    pub fn of_swarm(state: &State, units: &Reservations, local: &str) -> Vec<Self> {
        let tasks = Reservation::of_tasks(state, state.tasks.values().map(Box::as_ref));
        let ledger = Ledger::default().with(Holder::Units, units).with(Holder::Tasks, &tasks);
        let nodes = candidates(state, std::iter::empty(), &ledger.held_by_others(Holder::Containers));
        let members = nodes.into_iter().map(|(machine, candidate)| {
            let presence = candidate.node.presence;
            Self {
                id: machine.to_owned(),
                name: presence.description.hostname.clone(),
                host: presence.addr.clone(),
                is_local: machine == local,
                is_absent: !candidate.present,
                spec: NodeSpec { availability: candidate.availability, ..candidate.node.spec.clone() },
                reserved: Reservation::from(&presence.description.resources).minus(candidate.free),
            }
        });
        members.collect()
    }
}
