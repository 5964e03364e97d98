//! Swarm mode as its users see it.

mod authority;
mod failures;
mod membership;
mod scheduling;
mod sdk;
mod transcript;
mod workers;
