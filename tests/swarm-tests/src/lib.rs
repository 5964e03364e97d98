//! Swarms for tests: the real `engined`, `fleetd` and `kvd` of the target directory, driven by the stock client.
//!
//! Each [`Node`] has its own network, mount, process and host name namespaces. The nodes of a [`Lab`] share a bridge
//! that leads nowhere else. Everything ends with its value, and a failing test prints the daemons' logs.
//!
//! Build the daemons first: `cargo build -p engined -p fleetd -p kvd -p hostos-units -p kvctl -p swarm-classic`.

mod faults;
mod lab;
mod namespaces;
mod node;

use std::time::{Duration, Instant};

pub use lab::{Lab, built, installed};
pub use node::{Node, inside};

/// Of each command and each wait; generous, because tests share their processors.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Polls until the condition holds, and returns how long that took.
///
/// # Panics
/// It does not hold in time.
#[track_caller]
pub fn eventually(what: &str, condition: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    assert!(poll(condition), "not within {TIMEOUT:?}: {what}");
    start.elapsed()
}

fn poll(mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if condition() {
            return true;
        }
        std::thread::sleep(
            (start.elapsed() / 2).clamp(Duration::from_millis(10), Duration::from_millis(500)),
        );
    }
    false
}
