//! Makes a machine part of the workstation, as if its containers ran there.
//!
//! [`socket`], [`ports`], [`directories`] and [`watcher`] each have a background process, whose body is their `run`; their
//! other functions are what commands need of it. [`settings`], [`sleep`] and [`autostart`] write files that a boot or a
//! login reads. Nothing here changes a cluster.
//!
//! This crate is part of the program `rmachine`: it reports to the user on stderr, and starts that program's hidden
//! commands.

pub mod autostart;
pub mod directories;
pub mod ports;
pub mod settings;
pub mod sleep;
pub mod socket;
pub mod watcher;
