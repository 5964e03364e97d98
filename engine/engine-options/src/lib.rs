//! The engine's settings: dockerd's flags and the keys of daemon.json, what engined makes of each, and which values are
//! good. The engine reads them when it starts; a program that configures an engine checks them here first.
//!
//! Nothing is read but what is given: the files and variables are the caller's to find.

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
