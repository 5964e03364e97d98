//! What tests of the fleet share: a real etcd on loopback ports of its own, a supervisor that speaks
//! the real wire and keeps account instead of processes, plain HTTP over a unix socket.
//!
//! Blocking and without a runtime: tests read from top to bottom. Everything that is started ends with
//! its value.

mod http;
mod network;
mod supervisor;

pub use http::{Answer, call, exchange};
pub use must_run::skip;
pub use network::Network;
pub use supervisor::{Operation, OperationKind, Supervisor};
pub use test_kit::{Etcd, command_behind, eventually, free_port};
// Their names in earlier releases.
#[doc(hidden)]
pub use supervisor::{Operation as Deed, OperationKind as What};
