//! The pure logic of rmachine: the driver interface, the tracking of boot progress, and the configuration of new
//! machines.
//!
//! This crate does not use the disk, the network, the clock or processes. The drivers, `machine-store` and `rmachine`
//! do that.

pub mod binds;
pub mod boot;
pub mod cluster;
#[cfg(feature = "contract")]
pub mod contract;
pub mod directory;
pub mod driver;
pub mod emulator;
pub mod files;
pub mod firewall;
pub mod ignition;
pub mod ports;
pub mod published;
pub mod quorum;
pub mod resources;
pub mod size;
