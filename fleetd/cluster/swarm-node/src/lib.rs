//! The building blocks of swarm membership, which fleetd combines. This crate does not handle services or tasks.
//!
//! A node is *standalone* when `docker swarm init` or `join` made it: its engine starts fleetd, and fleetd starts
//! kvd. It is *hosted* when it is a machine of an rmachine cluster, where both daemons are services of the host.
//!
//! Errors are meant to be read by people. They are logged, or shown in the client's terminal as a
//! [`swarm_api::ApiError`].

pub mod address;
mod administration;
pub mod cluster;
pub mod data_keys;
pub mod dial;
pub mod exposed;
pub mod hosted;
pub mod joining;
mod key;
pub mod kvd;
pub mod port;
pub mod record;
pub mod relocation;
pub mod report;
pub mod restore;
pub mod rules;
pub mod search;
pub mod shared_network;
pub mod spec;
pub mod state;
pub mod voters;
pub mod wire;

use fleet_join::{Authority, Joined, MemberRole, PkiError, SigningRequest};
pub use key::Key;

/// A random id of a node or a swarm.
#[must_use]
pub fn new_id() -> String {
    swarm_api::format_id(rand::random())
}

/// Returns the fingerprint of a root certificate in canonical PEM form.
#[must_use]
pub fn fingerprint(root: &str) -> String {
    hex::encode(fleet_join::digest_of(root))
}

/// Returns whether a machine is a standalone node. Only standalone nodes use their node id as their machine id.
#[must_use]
pub fn is_standalone(machine: &str) -> bool {
    swarm_api::node_id(machine) == machine
}

/// The certificates of a PEM file, each in canonical form.
#[must_use]
pub fn certificates_in(bundle: &str) -> Vec<String> {
    bundle
        .split_inclusive("-----END CERTIFICATE-----")
        .filter_map(|it| fleet_join::canonical_pem(it).ok())
        .collect()
}

/// Issues a manager's own certificate, with a new key.
pub fn certify(
    authority: &Authority,
    id: &str,
    names: &[String],
    life: time::Duration,
) -> Result<Joined, PkiError> {
    let request = SigningRequest::create(id)?;
    let role = MemberRole::Manager;
    let certificate =
        authority.sign(&request.request, id, names, role, time::OffsetDateTime::now_utc(), life)?;
    let pair = authority.pair().clone();
    Ok(Joined { authority: pair.cert, certificate, key: request.key, role, authority_key: Some(pair.key) })
}
