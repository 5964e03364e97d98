//! Makes a machine part of the workstation, as if its containers ran there.
//!
//! [`socket`], [`ports`], [`directories`] and [`watcher`] each have a background process. In each module, `run` is the
//! body of that process, and commands use the other functions. [`settings`], [`sleep`] and [`autostart`] write files
//! that are read at boot or login. Nothing in this crate changes a cluster.
//!
//! This crate is part of the program `rmachine`: it reports to the user on stderr, and starts that program's hidden
//! commands.

pub mod autostart;
pub mod directories;
pub mod ports;
pub mod revival;
pub mod settings;
pub mod sleep;
pub mod socket;
pub mod watcher;
