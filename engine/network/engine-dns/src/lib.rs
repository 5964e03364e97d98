//! The DNS resolver for containers. It runs as a separate process that outlives the engine.
//!
//! The engine describes each container and each overlay network as an [`Entry`] and hands it to a [`Resolver`], which
//! starts the process when the first container needs it. The process ([`run`]) answers on 127.0.0.11 inside each
//! container, even while no engine is running, and exits after the last container has exited. If the machine runs on a
//! workstation, the process keeps running and serves the workstation's names to the whole machine.
//!
//! The engine and the resolver talk over a unix socket: one JSON line per change, answered by an empty line or an error
//! message. The resolver may be from an earlier release than the engine, so fields may be added but never changed.

mod directory;
mod entry;
mod process;
mod resolver;
mod workstation;

pub use entry::{Client, Entry, Record, Zone};
pub use process::run;
pub use resolver::Resolver;

/// The resolver's program name. When the engine's executable is invoked under this name, it must call [`run`].
pub const PROGRAM: &str = "engine-dns";
