//! A driver that creates machines as Hetzner Cloud servers. It takes the flags of docker-machine's Hetzner plugin.
//!
//! Hetzner has no image upload, so by default the daemons are installed on one of its system images.

mod api;
mod cluster;
mod create;
mod firewall;
mod image;
mod location;
mod provider;
mod settings;
mod token;

use machine_cloud::{CloudKind, Timing};
use machine_driver::DriverKind;
pub use settings::Hetzner;

/// The driver `hetzner`.
pub const DRIVER: &dyn DriverKind = &CloudKind::<Hetzner>::new(Timing::DEFAULT);
