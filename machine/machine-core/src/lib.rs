//! The decisions of rmachine as plain values: what a driver is, how a boot is going, what a new
//! machine is configured with.
//!
//! Deliberately not here: disk, network, clock, processes. Those live in the drivers, in
//! `machine-store` and in `rmachine`.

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
