//! The parts of swarm membership; fleetd puts them together. Services and tasks are not here.
//!
//! A node is *standalone* when `docker swarm init` or `join` made it: its engine starts fleetd, and fleetd starts
//! kvd. It is *hosted* when it is a machine of an rmachine cluster, where both daemons are services of the host.
//!
//! Errors are for people: they end in a log, or as a [`swarm_api::ApiError`] in the client's terminal.

pub mod address;
pub mod cluster;
pub mod dial;
mod key;
pub mod kvd;
pub mod port;
pub mod record;
pub mod rules;
pub mod spec;
pub mod state;
pub mod voters;
pub mod wire;

pub use key::Key;

/// A random id of a node or a swarm.
#[must_use]
pub fn new_id() -> String {
    swarm_api::format_id(rand::random())
}

/// Names a root certificate, given in canonical PEM form.
#[must_use]
pub fn fingerprint(root: &str) -> String {
    hex::encode(fleet_join::digest_of(root))
}
