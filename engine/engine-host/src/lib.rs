//! Reads the facts about the host that `engine-core` takes as arguments.
//!
//! This crate is read-only and stateless.

pub mod clock;
pub mod devices;
pub mod host;
pub mod random;
