//! The dashboard: one web page that shows what is wrong and why, and its server.
//!
//! [`Loopback`] serves it on a workstation, [`Member`] on the port of a cluster member. Both use one pipeline:
//!
//! ```text
//! Topology ─▶ collect ───▶ observed ─────▶ rows ──────▶ board ──────▶ routes ─────▶ page/
//! the data    one task     latest report   states and   snapshots     one stream
//! sources     per source   per source      reasons      and changes   per browser
//! ```
//!
//! No source waits for another, and nothing is stored. The browser tests are in `tests/dashboard-tests`.

mod assets;
mod board;
mod collect;
mod endpoint;
mod error;
mod loopback;
mod member;
mod observed;
mod reply;
mod routes;
mod rows;
mod topology;
mod workstation;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

pub use endpoint::Endpoint;
pub use loopback::Loopback;
pub use member::{Member, MemberSetup};
pub use reply::Reply;
pub use routes::is_from_another_site;
pub use rows::{Health, Status};
pub use topology::{Cluster, Machine, Probe, Topology};
pub use workstation::{KubernetesProblem, PortAccess, PowerAction, Workstation};

/// Milliseconds since 1970.
type Millis = i64;

fn now() -> Millis {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as Millis
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
