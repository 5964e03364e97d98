//! Snapshots in etcd's file format. [`write`] encodes a member's state, and [`Snapshot`] changes a snapshot's keys
//! without a server, so that a restored store is correct before it answers its first client.
//!
//! This crate knows neither Raft nor a member's data directory, so a workstation can use it.

mod edit;
mod encode;

pub use edit::Snapshot;
pub use encode::{is_intact, write};
