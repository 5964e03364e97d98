//! Values that the engine's core shares with its runtime, image store and networks.
//!
//! They live below all of these, so that `engine-core` decides about containers without depending on a crate that
//! can start one.

pub mod caps;
pub mod error;
pub mod limits;
pub mod network;
pub mod run_config;
pub mod spec;

pub use error::{Error, Result};
pub use run_config::{Healthcheck, RunConfig};
