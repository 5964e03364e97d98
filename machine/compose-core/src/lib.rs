//! Translates a Compose project to the services, networks and files of a swarm. Nothing here does I/O.

mod deployment;
mod workstation;

pub use deployment::{
    Condition, Dependency, Deployment, Directory, FileKind, IMAGE_LABEL, Lifetime, NAMESPACE_LABEL, Network,
    Note, Origin, Problem, Service, StoredFile, Volume,
};
pub use workstation::{Entry, Files, Options};
