//! A driver that creates machines as Amazon EC2 instances. It takes docker-machine's flags.
//!
//! By default the daemons are installed on Canonical's newest Ubuntu 24.04. With `--hostos`, instances boot our own image.

mod api;
mod config;
mod credentials;
mod ebs;
mod firewall;
mod image;
mod launch;
mod network;
mod own_image;
mod ports;
mod provider;
mod rules;
mod settings;
mod xml;

use machine_cloud::{CloudKind, Timing};
use machine_driver::DriverKind;
pub use settings::AmazonEc2;

/// The driver `amazonec2`.
pub const DRIVER: &dyn DriverKind = &CloudKind::<AmazonEc2>::new(Timing::DEFAULT);
