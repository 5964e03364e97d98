//! Handles the requests to a running member. `kv-server` opens the ports and files and starts a [`Core`]; this crate
//! opens neither.
//!
//! - [`grpc`]: etcd's services, one file each; [`callers`]: authentication and permissions
//! - `hub`: feeding watches; [`lessor`]: when leases expire; [`peer`]: the protocol between members
//! - `compactor`: removing history; [`space`]: the quota and full disks; [`corruption`]: comparing the members' data
//! - [`metrics`], [`traces`], [`v2_stats`]: what is counted; [`audit`]: what a cluster's users did
//!
//! `kv-raft` implements consensus, and `kv-core` implements the semantics of the API.

pub mod audit;
pub mod callers;
mod compactor;
pub mod corruption;
mod durability;
pub mod grpc;
mod hub;
pub mod lessor;
mod member;
pub mod metrics;
pub mod peer;
pub mod space;
pub mod traces;
pub mod v2_stats;

pub use member::Core;
