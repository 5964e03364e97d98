//! The settings and state that a machine needs in order to run as a Kubernetes node, expressed as plain values.
//!
//! rmachine sends an [`Installation`] to `kubed install` and reads a [`Status`] from `kubed status`.
//! A [`pass`] decides what a node does next, and kubed does the I/O.

pub mod annotations;
pub mod layout;
mod minors;
pub mod node;
pub mod pass;
mod range;
pub mod rollout;
pub mod rotation;
pub mod service;
mod settings;
#[cfg(test)]
mod simulation;
pub mod state;
mod status;
mod version;

pub use range::Range;
pub use settings::{FORMAT, Installation, Network, Secrets, Settings};
pub use status::{Problem, Status};
pub use version::Version;
