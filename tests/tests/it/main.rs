//! All system tests in one binary: each file a chapter.

mod bad_config;
mod bad_input;
mod changes;
mod cluster;
mod declared;
mod directories;
mod discovery;
mod drivers;
mod fleet_units;
mod full_disk;
mod generic;
mod install;
mod kernel_arguments;
mod life;
mod network_boot;
mod options;
mod power_cut;
mod published_ports;
mod pxe;
mod released;
mod resume;
mod sources;
mod store;
mod swarm;
mod updates;
mod wrong_clock;
