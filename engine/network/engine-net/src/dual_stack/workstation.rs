//! Reads the network state of the workstation that this machine runs on. It is read on each use because it can change,
//! for example when a VPN connects.

use hostos_api::workstation::{NETWORK_PATH, Network, TAKEN_PORTS_PATH};

/// Returns the workstation's network, which is empty unless this machine runs on a workstation.
#[must_use]
pub fn network() -> Network {
    std::fs::read(NETWORK_PATH).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}

/// The TCP ports that could not be opened on the workstation.
pub(super) fn taken_ports() -> Vec<u16> {
    let json = std::fs::read(TAKEN_PORTS_PATH).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}
