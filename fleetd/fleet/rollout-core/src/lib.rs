//! Implements rolling updates of units as functions that take the cluster's reported state and return the next write.
//! This crate uses no clock, disk or network.
//!
//! A [`Rollout`] is stored in one transaction with each unit that it replaces, and holds a [`Check`] with what ran before
//! that change. So any manager can continue it, and a repeated update judges a failed unit as the first one did. Only the
//! [`Timers`] are not stored: they begin again, which never makes a check easier to pass.
//!
//! fleetd performs the steps. fleetctl does so itself for an older fleetd, and uses a [`Check`] for a rolling restart.

mod check;
mod cluster;
mod rollout;
#[cfg(test)]
mod simulation;
mod start;

pub use check::{Check, Timers};
pub use cluster::{Cluster, outdated};
pub use rollout::{Replacement, Rollout, Step};
