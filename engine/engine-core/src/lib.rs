//! The engine's decision logic, written as pure functions.
//!
//! Nothing here reads a clock, a disk or a network, or starts a process. Time comes as an argument, and facts about
//! the host through [`system::System`]. `engined` holds the locks and performs what is decided here.

pub mod caps;
pub mod checks;
pub mod create;
pub mod failure;
pub mod filters;
pub mod health;
pub mod inspect;
pub mod lifecycle;
pub mod list;
pub mod log_driver;
pub mod mounts;
pub mod names;
pub mod network;
pub mod record;
pub mod settings;
pub mod signal;
pub mod spec;
pub mod system;
#[cfg(test)]
mod tests;
pub mod timestamp;
pub mod update;

pub use engine_types::{Error, Result};
