//! Reads a config in any format that machines accept: Ignition, Butane, or `#cloud-config` alone or in a MIME archive.
//!
//! YAML is translated to Ignition JSON, which `hostos-config` then validates. The translation records where each value
//! came from, so that every diagnostic names a line of the original. Nothing here reads a disk: local files come
//! through [`Files`].

mod butane;
mod cloud_config;
mod content;
mod files;
mod indentation;
mod instance;
mod mime;
mod network_config;
mod output;
mod parse;
pub mod yaml;

pub use files::{Entry, Files, NoFiles};
pub use instance::parse_meta_data;
pub use network_config::openstack::parse_network_data;
pub use network_config::parse_network_config;
pub use parse::{Format, MAX_SIZE, Parsed, parse};
