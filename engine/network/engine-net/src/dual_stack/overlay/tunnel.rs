//! Manages an overlay's VXLAN device and the mapping from overlay addresses to machines.
//!
//! Nothing is learned or flooded: every remote address has permanent neighbour and forwarding entries, and the device
//! answers ARP from those entries.
//!
//! The maximum size of offloaded packets is left at its default. BIG TCP would speed up traffic to a virtual IP, but it
//! makes VXLAN five times slower if the machine's own interface does not support it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;

use super::{Settings, Underlay};
use crate::dual_stack::mac::mac_bytes;
use crate::dual_stack::netlink::{CREATE, DUMP, EXCLUSIVE, Message, REPLACE, attributes};
use crate::dual_stack::route::{self, IFLA_INFO_DATA, IFLA_INFO_KIND};
use crate::dual_stack::{NetError, Netns};

pub(super) const DEVICE: &str = "vxlan0";

pub(crate) const IFLA_VXLAN_ID: u16 = 1;
pub(crate) const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PROXY: u16 = 11;
pub(crate) const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_LOCAL6: u16 = 17;
const IFLA_BRPORT_LEARNING: u16 = 8;
/// The flag that pins a bridge forwarding entry to its port. It is needed because an exited container's address may be
/// reused on another machine. Without the flag, one late frame from the old container's interface would move the entry
/// to that interface, and the address's traffic would no longer enter the tunnel.
const NTF_STICKY: u8 = 0x40;

#[derive(Debug)]
pub(super) struct Tunnel {
    index: u32,
    /// The index of the bridge.
    bridge: u32,
    /// The addresses that have entries, each with its machine. The machine is `None` if the entries may be incomplete.
    peers: BTreeMap<Ipv4Addr, Option<IpAddr>>,
}

impl Tunnel {
    /// Creates the device in `namespace`. Its UDP socket is in `underlay`, or else in the calling thread's namespace.
    pub(super) fn create(
        namespace: &Netns,
        underlay: Option<&Underlay>,
        settings: Settings,
        ipv6: bool,
    ) -> Result<(), NetError> {
        let purpose =
            format!("create the VXLAN device with id {} on UDP port {}", settings.vni, settings.port);
        let mut message =
            Message::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE, &route::link_header(0, true), purpose);
        message.text(libc::IFLA_IFNAME, DEVICE).attribute(libc::IFLA_MTU, &settings.mtu.to_ne_bytes());
        message.attribute(libc::IFLA_NET_NS_FD, &namespace.descriptor().as_raw_fd().to_ne_bytes());
        message.nest(libc::IFLA_LINKINFO, |info| {
            info.attribute(IFLA_INFO_KIND, b"vxlan").nest(IFLA_INFO_DATA, |data| {
                data.attribute(IFLA_VXLAN_ID, &settings.vni.to_ne_bytes());
                data.attribute(IFLA_VXLAN_PORT, &settings.port.to_be_bytes());
                data.attribute(IFLA_VXLAN_LEARNING, &[0]).attribute(IFLA_VXLAN_PROXY, &[1]);
                if ipv6 {
                    data.attribute(IFLA_VXLAN_LOCAL6, &[0; 16]);
                }
            });
        });
        match underlay {
            Some(underlay) => Ok(underlay.namespace.lock().batch(&mut [message])?),
            None => Ok(route::open()?.batch(&mut [message])?),
        }
    }

    /// Finds the VXLAN device, if it exists, as a port of `bridge`.
    pub(super) fn find(namespace: &Netns, bridge: u32) -> Result<Option<Self>, NetError> {
        let mut socket = namespace.lock();
        let Some(index) = route::index_of(&mut socket, DEVICE)? else { return Ok(None) };
        let mut join = route::set_up(DEVICE);
        join.attribute(libc::IFLA_MASTER, &bridge.to_ne_bytes());
        let purpose = format!("turn off learning on {DEVICE}");
        socket.batch(&mut [join, route::set_port_option(DEVICE, IFLA_BRPORT_LEARNING, false, purpose)])?;

        let mut peers = BTreeMap::new();
        let mut list =
            Message::new(libc::RTM_GETNEIGH, DUMP, &header(libc::AF_INET, 0, 0, 0), "list neighbours");
        socket.dump(&mut list, |_, body| {
            let Some(rest) = body.get(12..) else { return };
            if body[4..8] != index.to_ne_bytes() {
                return;
            }
            let found = attributes(rest).find(|(kind, _)| *kind == libc::NDA_DST);
            if let Some(IpAddr::V4(address)) = found.and_then(|(_, value)| route::address_of(value)) {
                peers.insert(address, None);
            }
        })?;
        Ok(Some(Self { index, bridge, peers }))
    }

    /// Updates the entries of remote addresses, and returns the addresses that were removed.
    pub(super) fn set_peers(
        &mut self,
        namespace: &Netns,
        desired: &BTreeMap<Ipv4Addr, IpAddr>,
    ) -> Result<Vec<Ipv4Addr>, NetError> {
        let mut socket = namespace.lock();
        let gone: Vec<_> =
            self.peers.keys().copied().filter(|address| !desired.contains_key(address)).collect();
        for &address in &gone {
            match socket.batch(&mut self.entries(address, None)) {
                Err(error) if error.errno() != Some(libc::ENOENT) => return Err(error.into()),
                _ => self.peers.remove(&address),
            };
        }
        for (&address, &machine) in desired {
            if self.peers.insert(address, None) != Some(Some(machine)) {
                socket.batch(&mut self.entries(address, Some(machine)))?;
            }
            self.peers.insert(address, Some(machine));
        }
        Ok(gone)
    }

    /// Builds the messages that direct the traffic for `address` through the tunnel to `machine`. They add entries that
    /// map the address to its MAC, the MAC to `machine`, and the MAC to the tunnel's bridge port. If `machine` is
    /// `None`, they delete those entries.
    ///
    /// The address-to-MAC entry is added to the bridge as well as to the tunnel. The balancer would otherwise learn
    /// each backend by ARP, and by default the kernel keeps only 1,024 learned entries for all namespaces together.
    fn entries(&self, address: Ipv4Addr, machine: Option<IpAddr>) -> [Message; 4] {
        let (kind, flags, purpose) = match machine {
            Some(machine) => (libc::RTM_NEWNEIGH, CREATE | REPLACE, format!("tunnel {address} to {machine}")),
            None => (libc::RTM_DELNEIGH, 0, format!("remove {address} from the tunnel")),
        };
        let entry = |index, family, state, table, destination: Option<IpAddr>| {
            let mut message = Message::new(kind, flags, &header(family, index, state, table), &purpose);
            message.attribute(libc::NDA_LLADDR, &mac_bytes(address));
            if let Some(destination) = destination {
                message.attribute(libc::NDA_DST, &route::bytes(destination));
            }
            message
        };
        [
            entry(self.bridge, libc::AF_INET, libc::NUD_PERMANENT, 0, Some(address.into())),
            entry(self.index, libc::AF_INET, libc::NUD_PERMANENT, 0, Some(address.into())),
            entry(self.index, libc::AF_BRIDGE, libc::NUD_PERMANENT, libc::NTF_SELF, machine),
            entry(self.index, libc::AF_BRIDGE, libc::NUD_NOARP, libc::NTF_MASTER | NTF_STICKY, None),
        ]
    }
}

/// Encodes a `struct ndmsg`.
pub(crate) fn header(family: i32, index: u32, state: u16, flags: u8) -> Vec<u8> {
    [&[family as u8, 0, 0, 0][..], &index.to_ne_bytes(), &state.to_ne_bytes(), &[flags, 0]].concat()
}
