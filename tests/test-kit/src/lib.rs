//! Test helpers shared by all areas. This crate depends on no product crate, so every layer may use it.
//!
//! Everything that is started is stopped on drop. A missing program or privilege is reported through `must_run::skip`,
//! which fails the test. Any other problem is a panic too.

mod authority;
mod daemon;
mod etcd;
mod namespaces;
mod port;
mod programs;
pub mod released;
mod wait;

pub use authority::Authority;
pub use daemon::Daemon;
pub use etcd::Etcd;
pub use namespaces::{can_unshare, own_mounts, own_mounts_and_network};
pub use port::free_port;
pub use programs::{built, command_behind, has, installed};
pub use wait::{Observation, Timeout, Wait, contains, eventually};
