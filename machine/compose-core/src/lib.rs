//! Translates a Compose project to the services, networks and files of a swarm. Nothing here does I/O.
//!
//! Compose itself reads the files, so that interpolation, `.env`, `include`, `extends` and profiles cannot differ.
//! [`translate`] takes the model that `docker compose config --format json` prints. The table in `keys` has a row for
//! every key of the specification, and a key without a row is refused, so nothing is dropped silently.
//!
//! Names and specs equal those of `docker stack deploy` wherever that behaves like Compose, because any difference in
//! a spec restarts its tasks. `tests` compares the two, and `keys::tests` the table with Compose's schema.

mod companions;
mod defaults;
mod deployed;
mod deployment;
mod difference;
mod fields;
mod files;
mod keys;
mod lifetime;
mod mounts;
mod networks;
mod order;
mod paths;
mod ports;
mod process;
mod project;
mod service;
mod stack_specs;
#[cfg(test)]
mod tests;
mod workstation;

pub use deployment::{
    CONTENT_LABEL, Condition, Dependency, Deployment, Directory, FileKind, IMAGE_LABEL, Lifetime,
    NAMESPACE_LABEL, Network, Note, Origin, Problem, Service, StoredFile, Volume,
};
pub use difference::{Difference, differences};
pub use project::translate;
pub use stack_specs::from_stack_specs;
pub use workstation::{Entry, Files, Options};
