//! Creates a store's CA and issues the certificates of its machines' engines. Keys are P-256, and all input and output
//! is PEM. A cluster's CA is handled by the `fleet-join` crate.
//!
//! This crate does no file I/O and reads no clock. Callers pass in `now`.

mod issue;
mod key;
mod look;

pub use issue::{Pair, PkiError, authority, client, server, swarm_master};
pub use key::check_key;
pub use look::{Certificate, key_matches};

/// The lifetime of a CA: ten years, so that it outlives its machines.
pub const AUTHORITY_LIFE: time::Duration = time::Duration::days(3650);

/// The lifetime of a certificate, which is the same as with docker-machine.
pub const CERTIFICATE_LIFE: time::Duration = time::Duration::days(1080);
