//! The IPv4-only API that is exported at the crate root. It converts its `Ipv4Addr` types and delegates to
//! [`crate::dual_stack`]. `tests/it/ipv4.rs` checks that its signatures do not change.

#![allow(deprecated, reason = "its items use each other")]

pub mod bridge;
pub(crate) mod dns;
pub(crate) mod error;
pub mod files;
pub(crate) mod firewall;
pub mod ipam;
pub mod model;
pub(crate) mod netns;
pub(crate) mod ports;
pub mod subnet;

use std::net::{IpAddr, Ipv4Addr};

/// Returns the MAC address that Docker derives from an address: `02:42` and the address's four bytes.
#[must_use]
pub fn mac_of(address: Ipv4Addr) -> String {
    crate::dual_stack::mac_of(address)
}

fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(v4) = address { Some(v4) } else { None }
}

/// Unwraps an address that must be IPv4 because it was computed from IPv4 arguments.
fn known_v4(address: IpAddr) -> Ipv4Addr {
    v4(address).expect("IPv4 arguments give IPv4 results")
}
