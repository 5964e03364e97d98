//! Reads the kernel's ARP table. When the network's router assigns the addresses instead of this server, that table is
//! the only way to learn which network card has a given IP address.

use std::net::IpAddr;

use crate::Mac;

/// Returns the MAC address of a host that has just connected. Returns `None` if the host is behind a router.
pub(crate) fn card_at(address: IpAddr) -> Option<Mac> {
    find(&std::fs::read_to_string("/proc/thread-self/net/arp").ok()?, address)
}

fn find(table: &str, address: IpAddr) -> Option<Mac> {
    const INCOMPLETE: &str = "0x0";
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [listed, _, flags, mac, ..] if listed.parse() == Ok(address) && flags != INCOMPLETE => {
            mac.parse().ok()
        }
        _ => None,
    })
}
