//! The network of the workstation that this machine runs on. It changes, as with a VPN, so it is read at each use.

use hostos_api::workstation::{NETWORK_PATH, Network};

/// Empty unless this host is such a machine.
#[must_use]
pub fn network() -> Network {
    std::fs::read(NETWORK_PATH).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}
