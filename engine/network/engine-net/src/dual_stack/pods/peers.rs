//! The routes from this node to other nodes' pods: direct if the nodes share a link, otherwise through a VXLAN tunnel.
//!
//! Inside the tunnel, each node uses the first address of its pod range and a MAC address derived from that address, so
//! no addresses need to be learned or exchanged. Our routes carry their own protocol number, so that a restarted
//! process can find them.

use std::net::{IpAddr, Ipv4Addr};

use crate::dual_stack::mac::mac_bytes;
use crate::dual_stack::netlink::{CREATE, DUMP, EXCLUSIVE, Message, REPLACE, Socket, attributes};
use crate::dual_stack::overlay::tunnel::{
    IFLA_VXLAN_ID, IFLA_VXLAN_LEARNING, IFLA_VXLAN_PORT, header as neighbour_header,
};
use crate::dual_stack::route::{self, IFLA_INFO_DATA, IFLA_INFO_KIND, POD_ROUTES};
use crate::dual_stack::{NetError, Subnet};

const TUNNEL: &str = "kube-vxlan";
/// The tunnel's UDP port. Swarm's overlays use the same port, so firewalls between members already allow it.
pub const PORT: u16 = 4789;
/// The tunnel's VXLAN network identifier. Swarm's identifiers start at 4096.
pub const VNI: u32 = 244;
/// The bytes that VXLAN adds to a packet.
pub const OVERHEAD: u32 = 50;

/// The interface that has the node's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Uplink {
    pub address: Ipv4Addr,
    /// The subnet of the interface's link.
    pub subnet: Subnet,
    pub mtu: u32,
    index: u32,
}

impl Uplink {
    /// Finds the interface that has `address`, in the namespace of the calling thread.
    pub fn find(address: Ipv4Addr) -> Result<Self, NetError> {
        let mut socket = route::open()?;
        let mut found = None;
        socket.dump(&mut Message::new(libc::RTM_GETADDR, DUMP, &[0; 8], "list addresses"), |_, body| {
            if attribute(body, 8, libc::IFA_LOCAL) == Some(&address.octets()[..]) {
                found = number(&body[4..8]).map(|index| (index, body[1]));
            }
        })?;
        let (index, prefix) =
            found.ok_or_else(|| NetError::NoInterface(format!("has the address {address}")))?;
        let mut mtu = None;
        // Request an acknowledgement, which marks the end of the reply.
        let flags = crate::dual_stack::netlink::ACK;
        let mut request =
            Message::new(libc::RTM_GETLINK, flags, &route::link_header(index, false), "read the MTU");
        socket.dump(&mut request, |_, body| mtu = attribute(body, 16, libc::IFLA_MTU).and_then(number))?;
        Ok(Self { address, subnet: Subnet::new(address, prefix), mtu: mtu.unwrap_or(1500), index })
    }
}

/// The route that packets for an address range take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Way {
    /// Routes directly to a node on the same link as the uplink.
    Direct(Ipv4Addr),
    /// Routes to a node through the tunnel.
    Tunnel(Ipv4Addr),
    /// Routes the range through the uplink interface, with the node's address as the source. This is for ranges whose
    /// addresses the firewall translates, such as those of Services.
    Uplink,
    Unreachable,
    /// Routes into the interface with this index. The interface, such as a WireGuard device, chooses the destination
    /// node.
    Interface(u32),
}

/// Manages the kernel's routes to pods. Dropping this value changes nothing in the kernel.
#[derive(Debug, Default)]
pub struct Routes {
    applied: Option<(Uplink, Option<Subnet>, Vec<(Subnet, Way)>)>,
}

impl Routes {
    /// Sets the node's routes, and restores any that disappeared with their link. `own` is the node's pod range. If it
    /// is `None`, no tunnel is set up. A route that fails does not block the others.
    pub fn set(
        &mut self,
        uplink: Uplink,
        own: Option<Subnet>,
        ways: &[(Subnet, Way)],
    ) -> Result<(), NetError> {
        let mut socket = route::open()?;
        let present = our_routes(&mut socket)?;
        let wanted = Some((uplink, own, ways.to_vec()));
        if self.applied == wanted && ways.iter().all(|(range, _)| present.contains(range)) {
            return Ok(());
        }
        self.applied = None;
        let needs_tunnel = ways.iter().any(|(_, way)| matches!(way, Way::Tunnel(_)));
        let tunnel = set_tunnel(&mut socket, uplink, if needs_tunnel { own } else { None });
        let mut batch = Vec::new();
        // Deleting a tunnel also deletes its routes.
        for &range in
            our_routes(&mut socket)?.iter().filter(|range| ways.iter().all(|(wanted, _)| wanted != *range))
        {
            batch.push(route_message(libc::RTM_DELROUTE, 0, range, [libc::RT_SCOPE_NOWHERE, 0], 0));
        }
        for &(range, way) in ways {
            batch.extend(add_route(uplink, tunnel.as_ref().ok().copied().flatten(), range, way));
        }
        let mut result = tunnel.map(drop);
        // The answers to a batch must fit into the socket's buffer.
        for part in batch.chunks_mut(100) {
            result = result.and(socket.batch(part).map_err(NetError::from));
        }
        if result.is_ok() {
            self.applied = wanted;
        }
        result
    }
}

/// Deletes all our routes and the tunnel.
pub(super) fn remove() -> Result<(), NetError> {
    let nowhere = Uplink { address: Ipv4Addr::UNSPECIFIED, subnet: Subnet::default(), mtu: 0, index: 0 };
    Routes::default().set(nowhere, None, &[])
}

fn our_routes(socket: &mut Socket) -> Result<Vec<Subnet>, NetError> {
    let mut found = Vec::new();
    let mut header = [0; 12];
    header[0] = libc::AF_INET as u8;
    socket.dump(&mut Message::new(libc::RTM_GETROUTE, DUMP, &header, "list routes"), |_, body| {
        let target = attribute(body, 12, libc::RTA_DST).and_then(route::address_of);
        if let Some(address) = target
            && body[5] == POD_ROUTES
        {
            found.push(Subnet::new(address, body[1]));
        }
    })?;
    Ok(found)
}

fn add_route(uplink: Uplink, tunnel: Option<u32>, range: Subnet, way: Way) -> Vec<Message> {
    const ON_LINK: u32 = 4;
    let new =
        |scope, kind, flags| route_message(libc::RTM_NEWROUTE, CREATE | REPLACE, range, [scope, kind], flags);
    let by_uplink = |scope| {
        let mut message = new(scope, libc::RTN_UNICAST, 0);
        message.attribute(libc::RTA_OIF, &uplink.index.to_ne_bytes());
        message.attribute(libc::RTA_PREFSRC, &uplink.address.octets());
        message
    };
    match (way, tunnel) {
        (Way::Uplink, _) => vec![by_uplink(libc::RT_SCOPE_LINK)],
        (Way::Interface(index), _) => {
            let mut message = new(libc::RT_SCOPE_LINK, libc::RTN_UNICAST, 0);
            message.attribute(libc::RTA_OIF, &index.to_ne_bytes());
            vec![message]
        }
        (Way::Direct(node), _) => {
            let mut message = by_uplink(libc::RT_SCOPE_UNIVERSE);
            message.attribute(libc::RTA_GATEWAY, &node.octets());
            vec![message]
        }
        (Way::Tunnel(node), Some(index)) => {
            let entry = |family, table, destination: IpAddr| {
                let header = neighbour_header(family, index, libc::NUD_PERMANENT, table);
                let purpose = format!("tunnel {range} to {node}");
                let mut message = Message::new(libc::RTM_NEWNEIGH, CREATE | REPLACE, &header, purpose);
                message.attribute(libc::NDA_LLADDR, &mac_bytes(range.address()));
                message.attribute(libc::NDA_DST, &route::bytes(destination));
                message
            };
            let mut message = new(libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST, ON_LINK);
            message.attribute(libc::RTA_OIF, &index.to_ne_bytes());
            message.attribute(libc::RTA_GATEWAY, &route::bytes(range.address()));
            vec![
                entry(libc::AF_INET, 0, range.address()),
                entry(libc::AF_BRIDGE, libc::NTF_SELF, node.into()),
                message,
            ]
        }
        (Way::Unreachable, _) | (Way::Tunnel(_), None) => {
            vec![new(libc::RT_SCOPE_UNIVERSE, libc::RTN_UNREACHABLE, 0)]
        }
    }
}

/// Builds the message that adds or deletes the route to `range`. Our routes have a metric, so that they neither replace
/// nor override a route to that range that the host already has.
fn route_message(verb: u16, flags: u16, range: Subnet, [scope, kind]: [u8; 2], route_flags: u32) -> Message {
    const METRIC: u32 = 2440;
    let head = [libc::AF_INET as u8, range.prefix(), 0, 0, libc::RT_TABLE_MAIN, POD_ROUTES, scope, kind];
    let header = [&head[..], &route_flags.to_ne_bytes()].concat();
    let mut message = Message::new(verb, flags, &header, format!("change the route to {range}"));
    message.attribute(libc::RTA_DST, &route::bytes(range.address()));
    message.attribute(libc::RTA_PRIORITY, &METRIC.to_ne_bytes());
    message
}

/// Sets up the VXLAN device for a node with the range `own`, and returns its index. Without a range there is no device,
/// and no open port.
fn set_tunnel(socket: &mut Socket, uplink: Uplink, own: Option<Subnet>) -> Result<Option<u32>, NetError> {
    const IFLA_VXLAN_LOCAL: u16 = 4;
    let address = own.map(Subnet::address);
    // The alias records what the device was created for.
    let alias = format!("{} {} {}", own.unwrap_or_default(), uplink.address, uplink.mtu);
    let mut found = None;
    let mut list = Message::new(libc::RTM_GETLINK, DUMP, &route::link_header(0, false), "list interfaces");
    socket.dump(&mut list, |_, body| {
        let has = |kind, text: &str| {
            attribute(body, 16, kind).and_then(|it| it.strip_suffix(&[0])) == Some(text.as_bytes())
        };
        if has(libc::IFLA_IFNAME, TUNNEL) {
            found = Some(has(libc::IFLA_IFALIAS, &alias));
        }
    })?;
    if found == Some(false) {
        socket.batch(&mut [route::delete_link(TUNNEL)])?;
    }
    let Some(address) = address else { return Ok(None) };
    if found != Some(true) {
        let purpose = format!("create the VXLAN device {TUNNEL} on UDP port {PORT}");
        let mut message =
            Message::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE, &route::link_header(0, false), purpose);
        message.text(libc::IFLA_IFNAME, TUNNEL).attribute(libc::IFLA_ADDRESS, &mac_bytes(address));
        message.attribute(libc::IFLA_MTU, &uplink.mtu.saturating_sub(OVERHEAD).to_ne_bytes());
        message.nest(libc::IFLA_LINKINFO, |info| {
            info.attribute(IFLA_INFO_KIND, b"vxlan").nest(IFLA_INFO_DATA, |data| {
                data.attribute(IFLA_VXLAN_ID, &VNI.to_ne_bytes())
                    .attribute(IFLA_VXLAN_PORT, &PORT.to_be_bytes());
                data.attribute(IFLA_VXLAN_LOCAL, &uplink.address.octets())
                    .attribute(IFLA_VXLAN_LEARNING, &[0]);
            });
        });
        socket.batch(&mut [message])?;
    }
    let index = route::index_of_name(TUNNEL).ok_or_else(|| NetError::NoInterface(TUNNEL.into()))?;
    let mut up = route::set_up(TUNNEL);
    up.attribute(libc::IFLA_IFALIAS, alias.as_bytes());
    socket.batch(&mut [up])?;
    route::unless_there(socket.batch(&mut [route::add_address(index, address, 32)]))?;
    Ok(Some(index))
}

/// Finds an attribute in a message whose fixed header is `header` bytes long.
fn attribute(body: &[u8], header: usize, wanted: u16) -> Option<&[u8]> {
    attributes(body.get(header..)?).find_map(|(kind, value)| (kind == wanted).then_some(value))
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.try_into().ok().map(u32::from_ne_bytes)
}
