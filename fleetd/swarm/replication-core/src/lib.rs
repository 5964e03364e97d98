//! Decides about replicated volumes. The kernel's DRBD mirrors a volume between two machines, and the cluster's store
//! says which copy is current. Nothing here reads a clock, a disk or a network.
//!
//! ```text
//! leader ── Record ─▶ each machine      `leader::advance` changes the record
//!        ◀─ Report ── about its copy    `agent::next_action` follows the record
//! ```
//!
//! Only the leader writes the [`Record`], by compare-and-swap. These rules keep every acknowledged write:
//!
//! 1. While the copies are linked, DRBD acknowledges a write only after both have it. When the link breaks, the
//!    primary's kernel suspends all writes.
//! 2. A machine *cuts* a link by disconnecting and flushing its copy, and never uses that link again. Its report of the
//!    cut therefore stays true, however late it arrives.
//! 3. The leader lets one of the copies that were cut continue alone, which makes the other stale. A machine promotes
//!    its copy, or resumes writes, only after it has seen that decision. Timeouts only influence which copy is chosen.
//! 4. A secondary takes over only if it has been attached without interruption since it became current. DRBD does not
//!    suspend writes when a disk fails, and does not wait for the secondary to flush its cache. So a copy that was
//!    attached again may lack writes, although DRBD calls it consistent.
//! 5. For the same reason, a primary that restarts while it is linked continues only after the secondary has shown that
//!    it has no newer data.
//!
//! The tests run all of this against a model of DRBD. `REPLICATION_SEEDS=n` sets the number of random histories, and
//! `REPLICATION_SEED=n` sets the first seed.

pub mod agent;
mod cluster;
pub mod growth;
pub mod labels;
pub mod leader;
pub mod moves;
mod record;
mod report;
pub mod requests;
pub mod reset;
#[cfg(test)]
mod simulation;
pub mod status;
mod summary;

pub use cluster::{Cluster, Machine};
pub use record::{DEVICES, Destination, Endpoint, MOUNT_OPTION, Member, Phase, Record, Source};
pub use report::{Device, Disk, Link, Report, Reports};
pub use summary::{CopySummary, Summary};
