//! Reads the kernel's ARP table. When the network's router assigns the addresses instead of this server, that table is
//! the only way to learn which network card has a given IP address.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use crate::Mac;

/// How often and at what interval the table is read after a probe. Firmware waits seconds for an offer.
const PROBE_READS: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(25);
/// The port of the discard service.
const DISCARD: u16 = 9;

/// The ways in which the boot server finds network cards. Tests replace them.
#[derive(Clone, Copy)]
pub(crate) struct Neighbours {
    pub(crate) card_at: fn(IpAddr) -> Option<Mac>,
    pub(crate) probe: fn(Ipv4Addr, Ipv4Addr) -> Option<Mac>,
}

impl Neighbours {
    pub(crate) const OF_KERNEL: Self = Self { card_at, probe };
}

/// Returns the card that answers for `address` in the network of our address `own`. An empty datagram makes the kernel
/// send an ARP request, which needs no privileges, and which a host answers even if it has a firewall.
fn probe(own: Ipv4Addr, address: Ipv4Addr) -> Option<Mac> {
    UdpSocket::bind((own, 0)).ok()?.send_to(&[], (address, DISCARD)).ok()?;
    (0..PROBE_READS).find_map(|_| {
        std::thread::sleep(PROBE_INTERVAL);
        card_at(address.into())
    })
}

/// Returns the MAC address of a host that has just connected. Returns `None` if the host is behind a router.
fn card_at(address: IpAddr) -> Option<Mac> {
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
