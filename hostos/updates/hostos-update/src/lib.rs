//! The commands of `hostos` that install a boot disk, and update, reset or erase the disk that a machine booted from.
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
