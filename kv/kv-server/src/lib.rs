//! A member of the store as a library. [`Server`] owns the log, the state, the listeners and every task.
//!
//! - `server` starts and stops the member, and `restore` and `migration` import what `kvctl` prepared.
//! - `http` routes the requests of each port, `health` answers probes, and [`profiles`] serves `/debug/pprof`.
//!
//! Requests are answered by `kv-member`, `kv-gateway` and `kv-v2`.

mod health;
mod http;
mod migration;
pub mod profiles;
mod restore;
mod server;
mod signals;

pub use server::{REMOVED, Server, ServerError, StopReason, notify_ready};
pub use signals::terminated;
