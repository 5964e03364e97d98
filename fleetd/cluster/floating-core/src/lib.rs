//! A floating address is held by one manager at a time. Nothing here reads a clock, a disk or a network.
//!
//! The store only lists the addresses. The holder is [elected](election) on the address's own link, by
//! [Ethernet frames](frame), so a move waits for no leader of the store, writes nothing, and depends on no clock or
//! certificate. The frames are not authenticated, since any host of the link can take an address by ARP anyway.
//!
//! `FLOATING_SEEDS=n` sets how many random histories the tests simulate, `FLOATING_SEED=n` the first one.

pub mod election;
pub mod frame;
pub mod report;
#[cfg(test)]
mod simulation;

use std::net::Ipv4Addr;

/// The prefix of the store's keys for floating addresses. Each key ends with an address, and its value is empty.
pub const PREFIX: &str = "/_rmachine/cluster/address/";

/// The holder has the address on its loopback interface, under this label. `getifaddrs` gives it as the interface's name.
pub const LABEL: &str = "lo:floating";

/// The address that a key of the store names.
#[must_use]
pub fn address_in(key: &[u8]) -> Option<Ipv4Addr> {
    str::from_utf8(key).ok()?.strip_prefix(PREFIX)?.parse().ok()
}
