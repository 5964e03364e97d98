//! Implements rolling updates of units as functions that take the cluster's reported state and return the next write.
//! This crate uses no clock, disk or network.
//!
//! Each time a [`Rollout`] replaces a unit, the rollout's own state is stored in the same transaction. That state
//! includes a [`Check`], which records what was running before the change. Any manager can therefore continue the
//! rollout, and a repeated update judges a failed unit in the same way as the first update did. Only the [`Timers`] are
//! not stored. They restart from zero, which never makes a check easier to pass.
//!
//! fleetd performs the steps. If fleetd is too old for that, fleetctl performs them. fleetctl also uses a [`Check`] for
//! a rolling restart.

mod check;
mod cluster;
mod rollout;
#[cfg(test)]
mod simulation;
mod start;

pub use check::{Check, Timers};
pub use cluster::{Cluster, outdated};
pub use rollout::{Replacement, Rollout, Step};
