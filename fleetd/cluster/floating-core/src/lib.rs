//! Decides which manager holds a floating address. Only one manager holds it at a time. Nothing here reads a clock, a
//! disk or a network.
//!
//! The store only lists the addresses. The holder is [elected](election) on the address's own link, using [Ethernet
//! frames](frame). Moving an address therefore does not wait for a store leader, writes nothing to the store, and
//! depends on no clock or certificate. The frames are not authenticated, since any host on the link can take an address
//! by ARP anyway.
//!
//! `FLOATING_SEEDS=n` sets the number of random histories that the tests simulate, and `FLOATING_SEED=n` sets the first
//! seed.

pub mod election;
pub mod frame;
pub mod report;
#[cfg(test)]
mod simulation;

use std::net::Ipv4Addr;

/// The prefix of the store's keys for floating addresses. Each key ends with an address, and its value is empty.
pub const PREFIX: &str = "/_rmachine/cluster/address/";

/// The label under which the holder adds the address to its loopback interface. `getifaddrs` reports this label as the
/// interface's name.
pub const LABEL: &str = "lo:floating";

/// The address that a key of the store names.
#[must_use]
pub fn address_in(key: &[u8]) -> Option<Ipv4Addr> {
    str::from_utf8(key).ok()?.strip_prefix(PREFIX)?.parse().ok()
}
