//! The decisions of swarm mode, as functions from a [`State`] to [`Change`]s. It reads no clock, disk or network.
//!
//! [`admit`] checks what users request. The leader's [`Orchestrator`] turns services into tasks, and uses
//! [`placement`], which knows nothing of services. [`render`] and [`explain`] present the state. [`homes`] keep
//! replicas with their volumes.

mod addresses;
pub mod admit;
mod assignment;
pub mod defaults;
pub mod encryption;
pub mod explain;
pub mod homes;
mod leftovers;
mod orchestrator;
pub mod placement;
pub mod platforms;
mod records;
pub mod registry_auth;
pub mod render;
mod state;
pub mod template;
mod volumes;

pub use orchestrator::{Fleet, Inputs, Orchestrator, Plan};
pub use records::*;
pub use state::{Change, State};
