//! The objects of Docker's swarm API, field for field: services, tasks, nodes, secrets, configs, networks and the
//! swarm itself. It validates nothing; `swarm-core` does.
//!
//! Fields are omitted exactly where Docker omits them. Durations are nanoseconds. Read request bodies with
//! [`decode`], which is as lenient as Go's decoder.

#[macro_use]
mod keyword;

pub mod agent;
mod container;
mod decode;
mod error;
mod id;
pub mod images;
pub mod mesh;
mod network;
mod node;
mod secret;
mod service;
pub mod settings;
mod swarm;
mod task;
mod timestamp;
pub mod volumes;

pub use container::*;
pub use decode::decode;
pub use error::{ApiError, IN_USE_BY_TASK};
pub use id::{Version, format_id, node_id};
pub use network::*;
pub use node::*;
pub use secret::*;
pub use service::*;
pub use swarm::*;
pub use task::*;
pub use timestamp::{Nanos, SECOND, Timestamp};

/// Labels, options and other maps of text.
pub type Labels = std::collections::BTreeMap<String, String>;

/// Whether a value is the default, which Go's `omitempty` omits.
fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
