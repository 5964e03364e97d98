//! The decision logic of the unit supervisor. Following systemd's rules, it decides which jobs a request needs, when
//! each job may run, and how units change state.
//!
//! [`Units`] holds all state. It reads no clock or file and starts no process: it calls a [`host::Host`], which is
//! Linux in `hostos-units` and a simulation in this crate's tests. `libc` supplies constants only.
//!
//! ```text
//! requests → transaction → jobs → activation → service, socket, timer, path, mount, swap, device
//!                            ↑                        │         ↑
//!                            └──── state_changes ←────┘         └── processes, deadlines
//! ```
//!
//! Unit states are private to this crate. If a unit's next state depends on the outcome of an action, such as a fork or
//! a signal, the crate calls a dedicated method of the host. Every other action is an `Effect`.

mod activation;
pub mod builtin;
pub mod config;
mod deadlines;
mod device;
mod effect;
mod event;
pub mod exit;
pub mod host;
mod ids;
mod jobs;
mod load;
mod moment;
mod mount;
pub mod mount_plan;
mod options;
mod path;
mod processes;
mod relations;
mod requests;
mod service;
mod show;
mod shutdown;
mod socket;
mod state_changes;
mod states;
mod swap;
mod timer;
mod transaction;
mod unit;
mod units;
mod work;

pub use event::Event;
pub use ids::{JobId, UnitId};
pub use moment::{Moment, micros};
pub use options::Options;
pub use requests::parse_name;
pub use show::{timestamp, timestamp_in};
pub use states::JobKind;
pub use units::Units;
