//! The types that describe a machine: what `config.json` holds and what commands print.
//!
//! This crate has only plain data types. It does not use the disk, the clock or the network.

mod legacy;
mod name;
mod options;
mod record;
mod state;

pub use name::{MachineName, NameError};
pub use options::{AuthOptions, EngineOptions, HostOptions, SwarmOptions};
pub use record::{ARCH_CONFIG_VERSION, CONFIG_VERSION, Progress, Record};
pub use state::{State, UnknownState};
