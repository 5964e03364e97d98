//! Decides which nodes vote in the store, hold the CA's key and may leave. The functions take observations and return
//! steps, which fleetd and rmachine perform. Nothing here reads a clock, a disk or a network.
//!
//! A node's role has three records, and a change of role reaches them in this order:
//!
//! | record | where | changed by |
//! | --- | --- | --- |
//! | *desired* | the node's spec | the user, within the checks of [`roles`] |
//! | *assigned* | the store | the leader, by [`roles::align`] |
//! | *certified* | the node's certificate | the node, in a [`pass`] |
//!
//! A manager is also *listed*: its address is in the list of managers. The other managers need that address to find its
//! store member, so a node stays listed for as long as it votes. A node votes only while it is certified as a manager.
//!
//! The tests run all of this in a simulated swarm. `CLUSTER_SEEDS=n` sets the number of random histories, and
//! `CLUSTER_SEED=n` sets the first seed.

pub mod joining;
pub mod leave;
pub mod members;
pub mod pass;
pub mod quorum;
pub mod roles;
pub mod settings;
#[cfg(test)]
mod simulation;

/// A node's role in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// A node that runs units and tasks.
    Worker,
    /// A node that votes in the store and signs certificates, in addition to running units and tasks.
    Manager,
}

impl Role {
    /// Returns the role for the node's next certificate: the `assigned` role if there is one, or else the current role.
    #[must_use]
    pub fn next(self, assigned: Option<Self>) -> Self {
        assigned.unwrap_or(self)
    }

    /// Whether a certificate of this role comes with the CA's key.
    #[must_use]
    pub fn holds_ca_key(self) -> bool {
        self == Self::Manager
    }
}

/// How a node was created and how its daemons are started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A machine of an rmachine cluster: kvd and fleetd are services of the host.
    Hosted,
    /// Created by `docker swarm init` or `join`: the engine starts fleetd, and fleetd starts kvd.
    Standalone,
}
