//! Tests third-party software on a cluster of three managers. Each test is written once against a [`Site`], and runs
//! both in [`Namespaces`] and on [`Machines`].

pub mod database;
mod machines;
mod namespaces;
mod site;
pub mod web;
mod year;

pub use machines::Machines;
pub use namespaces::Namespaces;
pub use site::{NODES, Site, TIMEOUT, until};
