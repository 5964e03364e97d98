//! `hostos update` and `hostos install`: updates a machine that boots from its own disk, and installs such disks.
//!
//! Commands fill the spare slot and record what is wanted. Only the daemon takes locks, restarts the machine and decides
//! about a trial, so an interrupted command leaves nothing half done. The rules are in `update-core`.

mod cli;
mod cluster;
mod commands;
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
#[cfg(test)]
mod tests;
mod updater;

pub use cli::run;
