//! Runs test swarms with the real `engined`, `fleetd` and `kvd` from the target directory, driven by the stock Docker
//! client.
//!
//! Each [`Node`] has its own network, mount, process and host name namespaces. The nodes of a [`Lab`] share an isolated
//! bridge. Everything is stopped on drop, and a failing test prints the daemons' logs.
//!
//! Build the daemons first: `cargo build -p engined -p fleetd -p kvd -p hostos-units -p kvctl -p swarm-classic -p rmachine`.

mod desk;
mod faults;
pub mod floating;
mod lab;
pub mod machines;
mod namespaces;
mod node;
pub mod users;
mod volumes;

use std::time::Duration;

use test_kit::{Observation, Wait};

pub use desk::Desk;
pub use lab::{Lab, built};
pub use node::{Node, inside};
pub use test_kit::installed;

/// The timeout of each command and each wait. It is generous because tests share the CPUs.
const TIMEOUT: Duration = Duration::from_secs(90);
const WAIT: Wait = Wait::up_to(TIMEOUT).backing_off_ms(10, 500, 2);

/// Polls until the condition holds, and returns how long that took.
///
/// # Panics
/// The condition does not hold within the limit.
#[track_caller]
pub fn eventually<O: Observation>(what: &str, condition: impl FnMut() -> O) -> Duration {
    WAIT.until(what, condition)
}
