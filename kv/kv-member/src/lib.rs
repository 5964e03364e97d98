//! Handles the requests to a running member. This crate opens neither the ports nor the log and state files;
//! `kv-server` opens them and starts a [`Core`].
//!
//! - [`grpc`] has etcd's services, one file each, and [`callers`] handles authentication and permissions.
//! - `hub` delivers watch events, [`lessor`] expires leases, and [`peer`] is the protocol between members.
//! - `compactor` removes history, [`space`] handles the quota and full disks, and [`corruption`] compares the members'
//!   data.
//! - [`metrics`], [`traces`] and [`v2_stats`] collect statistics, and [`audit`] reports what a cluster's users did.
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
