//! Values that the engine's core shares with its runtime, image store and networks.
//!
//! This crate is a dependency of all those crates, so that `engine-core` can decide about containers without depending
//! on code that starts them.

pub mod caps;
pub mod error;
pub mod limits;
pub mod network;
pub mod run_config;
pub mod spec;

pub use error::{Error, Result};
pub use run_config::{Healthcheck, RunConfig};
