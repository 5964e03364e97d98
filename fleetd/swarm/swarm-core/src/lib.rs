//! The decisions of swarm mode, as functions from a [`State`] to [`Change`]s. It reads no clock, disk or network.
//!
//! [`admit`] checks what users request. The leader's [`Orchestrator`] turns services into tasks, and uses
//! [`placement`], which knows nothing of services. [`render`] and [`explain`] present the state. [`volumes`] decides
//! where the user's data is, and [`homes`] remember which volumes each replica has used. [`images`] pins and
//! keeps the images that are in no registry.

mod addresses;
pub mod admit;
mod assignment;
pub mod defaults;
pub mod encryption;
pub mod explain;
pub mod homes;
pub mod images;
mod leftovers;
mod orchestrator;
pub mod placement;
pub mod platforms;
mod records;
pub mod registry_auth;
pub mod render;
mod state;
pub mod template;
pub mod timeouts;
pub mod volumes;

pub use orchestrator::{Fleet, Inputs, Orchestrator, Plan};
pub use records::*;
pub use state::{Change, State};
