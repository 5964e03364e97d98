//! Parses, validates, merges and plans Ignition configs of spec 3.0 to 3.6. Diagnostics include the line and column.
//!
//! This crate is pure and uses no files, network or clock. `hostos-provision` applies configs. To write a config, build
//! a [`Config`] and call [`Config::to_json`].

pub mod data_url;
mod decode;
mod diagnostic;
pub mod engine_settings;
mod ineffective;
mod json;
mod kernel_arguments;
mod merge;
mod parse;
mod plan;
mod schema;
mod support;
mod types;
mod validate;
mod version;

pub use diagnostic::{Diagnostic, Rejected, Severity};
pub use ineffective::{ineffective, ineffective_entries};
pub use merge::merge;
pub use parse::parse;
pub use plan::{Step, plan};
pub use support::{resources, unsupported};
pub use types::*;
pub use validate::validate;
