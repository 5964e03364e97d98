//! Implements the boot disk commands of `hostos`. They install a new boot disk, or they update, reset or erase the
//! machine's current boot disk.
//!
//! Commands fill the spare slot and record the request. Only the daemon takes locks, restarts the machine and decides
//! whether to keep a release on trial, so an interrupted command leaves nothing half done. The rules are in
//! `update-core`.

mod cli;
mod cluster;
mod commands;
mod config;
mod containers;
mod daemon;
mod host;
mod http;
mod install;
mod loader;
mod lock_server;
mod logins;
mod observe;
mod record;
mod source;
mod template;
#[cfg(test)]
mod tests;
mod updater;
mod wipe;

pub use cli::run;
