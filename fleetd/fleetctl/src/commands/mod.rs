//! The commands, with one file per command or group of related commands. Each command returns its exit code.

pub(crate) mod autoscale;
pub(crate) mod cat;
pub(crate) mod change;
pub(crate) mod drain;
pub(crate) mod events;
pub(crate) mod fd_forward;
pub(crate) mod journal;
pub(crate) mod list;
pub(crate) mod membership;
pub(crate) mod scale;
pub(crate) mod secret;
pub(crate) mod ssh;
pub(crate) mod update;
pub(crate) mod verify;
pub(crate) mod why;
