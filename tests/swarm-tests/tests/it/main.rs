//! End-to-end tests of swarm mode.

mod access;
mod authority;
mod data;
mod discovery;
mod endpoint;
mod failures;
mod floating;
mod health;
mod hosted;
mod limits;
mod membership;
mod moves;
mod networks;
mod own_client;
mod released;
mod restore;
mod revoked;
mod rollouts;
mod scheduling;
mod sdk;
mod soak;
mod stopping;
mod tasks;
mod transcript;
mod volume_moves;
mod workers;
