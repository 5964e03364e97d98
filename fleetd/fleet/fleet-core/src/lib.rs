//! Decides which unit runs on which machine, using an index of the cluster. [`schedule`] places one unit, [`reconcile`]
//! handles everything that has changed, and an [`Explanation`] gives users the reasons.
//!
//! This crate uses no clock, randomness or store, so the same inputs always produce the same actions. fleetd feeds the
//! changes that it sees in kv into [`Cluster`], and writes the resulting [`Action`]s back.
//!
//! The index is incremental. A change marks the units it may concern, and only these are looked at,
//! so a pass over a cluster in which nothing changed costs nothing.

mod cluster;
mod explain;
mod globs;
mod load;
mod machine;
mod reconcile;
mod schedule;

pub use cluster::{Cluster, UnitSpec};
pub use explain::{Explanation, Obstacle};
pub use machine::{Machine, MachineId};
pub use reconcile::{Action, Reason, reconcile};
pub use schedule::{Decision, runs_global, schedule};
