//! Caches the list of floating addresses in a file under `/run`. If the daemon restarts while the store has no quorum,
//! it can then still serve the addresses.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::api::Api;

#[derive(Serialize, Deserialize)]
struct Memory {
    /// The CA certificate, which identifies the cluster that the addresses belong to. The machine may have joined
    /// another cluster since the file was written.
    authority: Option<String>,
    addresses: BTreeSet<Ipv4Addr>,
}

/// Loads the saved addresses. Returns `None` if the file is missing, is incomplete or belongs to another cluster.
pub(super) fn load(file: &Path, api: &Api) -> Option<BTreeSet<Ipv4Addr>> {
    let memory: Memory = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
    (memory.authority == api.signer().authority_certificate()).then_some(memory.addresses)
}

pub(super) fn save(file: &Path, api: &Api, addresses: BTreeSet<Ipv4Addr>) {
    let outcome = if addresses.is_empty() {
        std::fs::remove_file(file)
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    } else {
        let memory = Memory { authority: api.signer().authority_certificate(), addresses };
        std::fs::write(file, serde_json::json!(memory).to_string())
    };
    if let Err(error) = outcome {
        tracing::warn!(%error, "the next daemon will need the store to know the floating addresses");
    }
}
