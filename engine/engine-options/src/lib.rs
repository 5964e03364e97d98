//! Defines and validates the engine's settings: dockerd's flags, the keys of daemon.json, and engined's support for
//! each. The engine reads its settings with this crate, and other programs use the crate to check settings before they
//! configure an engine.
//!
//! This crate does no I/O. The caller provides the files and environment variables.

mod builder;
mod config;
mod flag;
mod generic_resources;
mod settings;
mod table;
mod values;

pub use builder::BuilderConfig;
pub use config::{AddressPool, Config, Host, Proxies, Tls, Ulimit};
pub use flag::read;
pub use generic_resources::GenericResource;
pub use settings::{Settings, merge, parse, unknown_keys};
pub use table::{FILE_ONLY, Kind, OPTIONS, Opt, Support, by_flag, nearest_flag, nearest_key};
