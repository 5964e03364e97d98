//! A driver that creates virtual machines from our disk image on Proxmox VE 8.4 or newer.
//!
//! An API token may neither pass firmware files nor upload snippets, so the Ignition config is a second, tiny disk. An
//! address is static, or comes by DHCP and is reported by the guest agent.

mod agent;
mod api;
mod config_drive;
mod create;
mod provider;
mod settings;

use machine_cloud::{CloudKind, Timing};
use machine_driver::DriverKind;
pub use settings::Proxmox;

/// The driver `proxmox`.
pub const DRIVER: &dyn DriverKind = &CloudKind::<Proxmox>::new(Timing::DEFAULT);
