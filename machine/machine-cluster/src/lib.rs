//! Manages clusters from the workstation. This crate applies the rules in `machine_core::cluster` and `cluster-core` to
//! machines.
//!
//! | subject | modules |
//! | --- | --- |
//! | the record, and the client of the members | [`cluster`], [`kv`] |
//! | adding machines | [`plan`], [`member`], [`join`], [`joined`], [`discovery`] |
//! | removing machines | [`membership`], [`removals`], [`leave`] |
//! | taking a machine out of service | [`outage`], [`restart_lock`], [`upgrades`] |
//! | several workstations | [`roster`], [`turn`], [`unfinished`] |
//! | state | [`quorum`], [`health`], [`liveness`], [`roles`] |
//! | certificates | [`keys`], [`authority`], [`applications`], [`expired_workers`], [`hardening`], [`rotation`] |
//! | network | [`switch`], [`routing`], [`firewall`], [`ports`], [`addresses`], [`moved`] |
//! | disasters | [`backup`], [`backups`], [`restore`], [`recover`], [`detached`] |
//! | who has access | [`users`] |
//! | what machines with release 0.5.0 or older cannot do by themselves | `older_images` |
//! | Kubernetes on a cluster | [`kubernetes`] |
//!
//! This crate is part of the program `rmachine`: it reports to the user on stderr, and starts that program's hidden
//! commands.

pub mod addresses;
pub mod applications;
pub mod applied;
pub mod authority;
pub mod backup;
pub mod backups;
pub mod cluster;
mod connection;
pub mod daemons;
pub mod detached;
pub mod discovery;
pub mod expired_workers;
pub mod firewall;
pub mod former_members;
pub mod hardening;
pub mod health;
pub mod join;
pub mod joined;
mod keyring;
pub mod keys;
pub mod kubernetes;
pub mod kv;
pub mod leave;
pub mod liveness;
pub mod load;
pub mod member;
mod members;
pub mod membership;
pub mod moved;
mod older_images;
pub mod outage;
mod pages;
pub mod plan;
pub mod ports;
pub mod quorum;
pub mod recover;
pub mod removals;
mod replacement;
pub mod restart_lock;
pub mod restore;
pub mod roles;
pub mod roster;
pub mod rotation;
pub mod routing;
pub mod switch;
pub mod turn;
pub mod unfinished;
pub mod upgrades;
pub mod users;
mod vpc;
