//! Shared fixtures for fleet's tests: a real etcd on its own loopback ports, a fake supervisor that speaks the real
//! protocol, and plain HTTP over a Unix socket.
//!
//! The fixtures block and need no runtime, so tests read from top to bottom. Dropping a fixture stops what it started.

mod http;
mod network;
mod supervisor;

pub use http::{Answer, call, exchange};
pub use must_run::skip;
pub use network::Network;
pub use supervisor::{Operation, OperationKind, Supervisor};
pub use test_kit::{Etcd, command_behind, eventually, free_port};
// Aliases for the names that earlier releases used.
#[doc(hidden)]
pub use supervisor::{Operation as Deed, OperationKind as What};
