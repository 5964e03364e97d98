//! Decides what `rmachine apply` does. [`mod@file`] reads a cluster file, and [`plan()`] compares the file with the
//! cluster.
//!
//! No state is stored between runs: whatever an interrupted step leaves behind can be observed, and the next plan
//! continues from there. rmachine observes the cluster and performs the steps.

pub mod file;
mod model;
mod plan;
mod step;

pub use cluster_core::Role;
pub use model::{Change, Desired, DesiredMachine, Kind, Labels, Object, Observed, ObservedMachine, State};
pub use plan::{Plan, plan};
pub use step::{Note, Step};
