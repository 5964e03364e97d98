//! Loads and controls a single stored machine on behalf of every command. Start reading at [`context::Context`] (the
//! storage path), [`machine::Machine`] (a record with its driver) and [`failure::Failure`] (the error shown to users).
//! [`drivers`] is the table of drivers. Clusters, ports and shares are handled by higher-level crates.
//!
//! This crate is part of the program `rmachine`: it reports to the user on stderr, and starts that program's hidden
//! commands.

pub mod address;
pub mod background;
pub mod capabilities;
pub mod certificate;
pub mod confirm;
pub mod context;
pub mod credential;
pub mod daemon_json;
pub mod diagnosis;
pub mod drivers;
pub mod emulation;
pub mod engine;
pub mod failure;
pub mod first_keys;
pub mod identity;
pub mod ignition;
mod interrupt;
pub mod joined;
pub mod keys;
pub mod machine;
pub mod planner;
pub mod progress;
pub mod ssh;
pub mod tasks;
