//! What a running member does with requests. It opens no port and no file: `kv-server` does, and starts a [`Core`].
//!
//! - [`grpc`]: etcd's services, one file each; [`callers`]: authentication and permissions
//! - `hub`: feeding watches; [`lessor`]: when leases expire; [`peer`]: the protocol between members
//! - `compactor`: removing history; [`space`]: the quota and full disks; [`corruption`]: comparing the members' data
//! - [`metrics`], [`traces`], [`v2_stats`]: what is counted; [`audit`]: what a cluster's users did
//!
//! The consensus is in `kv-raft`, the rules of the API in `kv-core`.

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
