//! The decisions of `rmachine apply`. [`mod@file`] reads a cluster's file, and [`plan()`] compares it with the cluster.
//!
//! Nothing is remembered between runs: every state in which a step can be interrupted can be observed, and has a plan.
//! rmachine observes the cluster and performs the steps.

pub mod file;
mod model;
mod plan;
mod step;

pub use cluster_core::Role;
pub use model::{Change, Desired, DesiredMachine, Kind, Labels, Object, Observed, ObservedMachine, State};
pub use plan::{Plan, plan};
pub use step::{Note, Step};
