//! Swarm mode as its users see it.

mod authority;
mod failures;
mod membership;
mod networks;
mod scheduling;
mod sdk;
mod tasks;
mod transcript;
mod workers;
