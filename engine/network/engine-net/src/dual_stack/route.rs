//! Builds the netlink messages that configure links, addresses and routes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use crate::dual_stack::netlink::{
    CREATE, DUMP, EXCLUSIVE, Message, NetlinkError, REPLACE, Socket, attributes,
};

/// The protocol number of the routes to pods and Services.
pub(crate) const POD_ROUTES: u8 = 244;
const IFF_UP: u32 = 1;
const VETH_INFO_PEER: u16 = 1;
pub(crate) const IFLA_INFO_KIND: u16 = 1;
pub(crate) const IFLA_INFO_DATA: u16 = 2;

/// Encodes a `struct ifinfomsg`.
pub(crate) fn link_header(index: u32, up: bool) -> [u8; 16] {
    let mut header = [0; 16];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    if up {
        header[8..12].copy_from_slice(&IFF_UP.to_ne_bytes());
        header[12..16].copy_from_slice(&IFF_UP.to_ne_bytes());
    }
    header
}

pub(crate) fn set_up(name: &str) -> Message {
    let mut message = Message::new(libc::RTM_NEWLINK, 0, &link_header(0, true), format!("set {name} up"));
    message.text(libc::IFLA_IFNAME, name);
    message
}

/// Puts an interface into an interface group, on which firewall rules can match.
pub(crate) fn set_group(name: &str, group: u32) -> Message {
    let mut message = Message::new(libc::RTM_SETLINK, 0, &[0; 16], format!("set the group of {name}"));
    message.text(libc::IFLA_IFNAME, name).attribute(libc::IFLA_GROUP, &group.to_ne_bytes());
    message
}

/// Takes an interface down, if it exists.
pub(crate) fn set_down(socket: &mut Socket, name: &str) -> Result<(), NetlinkError> {
    let mut header = link_header(0, false);
    header[12..16].copy_from_slice(&IFF_UP.to_ne_bytes());
    let mut message = Message::new(libc::RTM_SETLINK, 0, &header, format!("set {name} down"));
    message.text(libc::IFLA_IFNAME, name);
    match socket.batch(&mut [message]) {
        Err(error) if error.errno() == Some(libc::ENODEV) => Ok(()),
        other => other,
    }
}

pub(crate) fn add_bridge(name: &str, mtu: u32, mac: [u8; 6]) -> Message {
    let purpose = format!("create bridge {name}");
    let mut message = Message::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE, &link_header(0, true), purpose);
    message.text(libc::IFLA_IFNAME, name).attribute(libc::IFLA_ADDRESS, &mac);
    if mtu > 0 {
        message.attribute(libc::IFLA_MTU, &mtu.to_ne_bytes());
    }
    message.nest(libc::IFLA_LINKINFO, |info| {
        info.attribute(IFLA_INFO_KIND, b"bridge");
    });
    message
}

/// A veth pair to create. One end is on the bridge and up. The other is in `peer_namespace` and down, because the
/// kernel rejects a peer that is already up.
pub(crate) struct Veth<'a> {
    pub(crate) name: &'a str,
    pub(crate) bridge: u32,
    pub(crate) peer: &'a str,
    pub(crate) peer_mac: [u8; 6],
    pub(crate) peer_namespace: BorrowedFd<'a>,
    pub(crate) mtu: u32,
}

pub(crate) fn add_veth(veth: &Veth<'_>) -> Message {
    let purpose = format!("create the interface pair {} and {}", veth.name, veth.peer);
    let mut message = Message::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE, &link_header(0, true), purpose);
    message.text(libc::IFLA_IFNAME, veth.name).attribute(libc::IFLA_MASTER, &veth.bridge.to_ne_bytes());
    if veth.mtu > 0 {
        message.attribute(libc::IFLA_MTU, &veth.mtu.to_ne_bytes());
    }
    use_one_queue(&mut message);
    message.nest(libc::IFLA_LINKINFO, |info| {
        info.attribute(IFLA_INFO_KIND, b"veth").nest(IFLA_INFO_DATA, |data| {
            data.nest(VETH_INFO_PEER, |peer| {
                peer.raw(&link_header(0, false)).text(libc::IFLA_IFNAME, veth.peer);
                peer.attribute(libc::IFLA_ADDRESS, &veth.peer_mac);
                if veth.mtu > 0 {
                    peer.attribute(libc::IFLA_MTU, &veth.mtu.to_ne_bytes());
                }
                use_one_queue(peer);
                peer.attribute(libc::IFLA_NET_NS_FD, &veth.peer_namespace.as_raw_fd().to_ne_bytes());
            });
        });
    });
    message
}

/// Limits a veth to one queue in each direction. By default, the kernel creates a queue for each CPU and then removes
/// the extra queues, and each removal has to visit the sysfs of every container.
fn use_one_queue(link: &mut Message) {
    for kind in [libc::IFLA_NUM_TX_QUEUES, libc::IFLA_NUM_RX_QUEUES] {
        link.attribute(kind, &1u32.to_ne_bytes());
    }
}

/// Enables hairpin mode, in which a frame may leave by the port that it arrived on. If the kernel filters bridged
/// packets, a container needs this to reach its own published port.
pub(crate) fn set_hairpin(name: &str) -> Message {
    const MODE: u16 = 4;
    set_port_option(name, MODE, true, format!("set the bridge port {name} to hairpin mode"))
}

/// Turns an `IFLA_BRPORT_*` option on or off.
pub(crate) fn set_port_option(name: &str, option: u16, on: bool, purpose: String) -> Message {
    const SLAVE_KIND: u16 = 4;
    const SLAVE_DATA: u16 = 5;
    let mut message = Message::new(libc::RTM_NEWLINK, 0, &link_header(0, false), purpose);
    message.text(libc::IFLA_IFNAME, name).nest(libc::IFLA_LINKINFO, |info| {
        info.attribute(SLAVE_KIND, b"bridge").nest(SLAVE_DATA, |data| {
            data.attribute(option, &[u8::from(on)]);
        });
    });
    message
}

pub(crate) fn delete_link(name: &str) -> Message {
    let mut message = Message::new(libc::RTM_DELLINK, 0, &link_header(0, false), format!("delete {name}"));
    message.text(libc::IFLA_IFNAME, name);
    message
}

pub(crate) fn family(address: IpAddr) -> u8 {
    (if address.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 }) as u8
}

/// Returns the address's bytes in network order.
pub(crate) fn bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    }
}

pub(crate) fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(|octets| Ipv4Addr::from(octets).into());
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(|octets| Ipv6Addr::from(octets).into())).ok()
}

/// Builds the message that adds an address to the interface with this index.
pub(crate) fn add_address(index: u32, address: IpAddr, prefix: u8) -> Message {
    let mut header = [0; 8];
    header[0] = family(address);
    header[1] = prefix;
    if address.is_ipv6() {
        // The engine assigns unique addresses, so skip duplicate address detection, which would delay their use by a
        // second.
        header[2] = libc::IFA_F_NODAD as u8;
    }
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    let purpose = format!("add address {address}/{prefix}");
    let mut message = Message::new(libc::RTM_NEWADDR, CREATE | EXCLUSIVE, &header, purpose);
    let own = bytes(address);
    message.attribute(libc::IFA_LOCAL, &own).attribute(libc::IFA_ADDRESS, &own);
    if address.is_ipv4() && prefix < 32 {
        message
            .attribute(libc::IFA_BROADCAST, &bytes(crate::dual_stack::Subnet::new(address, prefix).last()));
    }
    message
}

pub(crate) fn delete_address(index: u32, address: IpAddr, prefix: u8) -> Message {
    let header = [[family(address), prefix, 0, 0], index.to_ne_bytes()].concat();
    let mut message =
        Message::new(libc::RTM_DELADDR, 0, &header, format!("delete address {address}/{prefix}"));
    message.attribute(libc::IFA_LOCAL, &bytes(address));
    message
}

/// `struct rtmsg` of a default route in the main table.
fn default_route(ipv6: bool) -> [u8; 12] {
    let family = (if ipv6 { libc::AF_INET6 } else { libc::AF_INET }) as u8;
    [family, 0, 0, 0, 254, 3, 0, 1, 0, 0, 0, 0]
}

pub(crate) fn add_default_route(gateway: IpAddr) -> Message {
    let purpose = format!("add the default route by {gateway}");
    let header = default_route(gateway.is_ipv6());
    let mut message = Message::new(libc::RTM_NEWROUTE, CREATE | EXCLUSIVE, &header, purpose);
    message.attribute(libc::RTA_GATEWAY, &bytes(gateway));
    message
}

/// Sets a default route without a gateway.
pub(crate) fn route_all_by(index: u32, ipv6: bool) -> Message {
    let mut header = default_route(ipv6);
    header[6] = libc::RT_SCOPE_LINK;
    let mut message = Message::new(libc::RTM_NEWROUTE, CREATE | REPLACE, &header, "set the default route");
    message.attribute(libc::RTA_OIF, &index.to_ne_bytes());
    message
}

pub(crate) fn delete_default_route(ipv6: bool) -> Message {
    Message::new(libc::RTM_DELROUTE, 0, &default_route(ipv6), "delete the default route")
}

/// Returns the index of the named interface in the socket's namespace.
pub(crate) fn index_of(socket: &mut Socket, name: &str) -> Result<Option<u32>, NetlinkError> {
    Ok(find_link(socket, name)?.map(|link| link.index))
}

pub(crate) struct FoundLink {
    pub(crate) index: u32,
    pub(crate) is_bridge: bool,
}

pub(crate) fn find_link(socket: &mut Socket, name: &str) -> Result<Option<FoundLink>, NetlinkError> {
    fn has_text(list: &[u8], kind: u16, text: &str) -> bool {
        attributes(list)
            .any(|(own, value)| own == kind && value.strip_suffix(&[0]).unwrap_or(value) == text.as_bytes())
    }
    let mut found = None;
    let mut message = Message::new(libc::RTM_GETLINK, DUMP, &link_header(0, false), "list interfaces");
    socket.dump(&mut message, |_, body| {
        let (Some(header), Some(rest)) = (body.get(..16), body.get(16..)) else { return };
        if has_text(rest, libc::IFLA_IFNAME, name) {
            let index = u32::from_ne_bytes([header[4], header[5], header[6], header[7]]);
            let is_bridge = attributes(rest)
                .any(|(kind, info)| kind == libc::IFLA_LINKINFO && has_text(info, IFLA_INFO_KIND, "bridge"));
            found = Some(FoundLink { index, is_bridge });
        }
    })?;
    Ok(found)
}

/// Returns an interface's addresses with their prefix lengths, except self-assigned IPv6 addresses.
pub(crate) fn addresses_of(socket: &mut Socket, index: u32) -> Result<Vec<(IpAddr, u8)>, NetlinkError> {
    addresses(socket, Some(index))
}

/// Returns the addresses of the interface `index`, or of all interfaces, except self-assigned IPv6 addresses.
pub(crate) fn addresses(socket: &mut Socket, index: Option<u32>) -> Result<Vec<(IpAddr, u8)>, NetlinkError> {
    let mut found = Vec::new();
    let mut message = Message::new(libc::RTM_GETADDR, DUMP, &[0; 8], "list addresses");
    socket.dump(&mut message, |_, body| {
        let (Some(head), Some(rest)) = (body.get(..8), body.get(8..)) else { return };
        if index.is_some_and(|index| head[4..] != index.to_ne_bytes()) {
            return;
        }
        let value = |wanted| attributes(rest).find(|(kind, _)| *kind == wanted).map(|(_, value)| value);
        // The local address is in `IFA_LOCAL` for IPv4 and in `IFA_ADDRESS` for IPv6.
        let own = value(libc::IFA_LOCAL).or_else(|| value(libc::IFA_ADDRESS)).and_then(address_of);
        found.extend(own.filter(|a| !is_link_local(*a)).map(|address| (address, head[1])));
    })?;
    Ok(found)
}

fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

/// The subnets this host has routes to (default routes and link-local ones left out).
pub(crate) fn routed_subnets(socket: &mut Socket) -> Result<Vec<crate::dual_stack::Subnet>, NetlinkError> {
    let mut found = Vec::new();
    let mut message = Message::new(libc::RTM_GETROUTE, DUMP, &[0; 12], "list routes");
    socket.dump(&mut message, |_, body| {
        let (Some(head), Some(rest)) = (body.get(..12), body.get(12..)) else { return };
        // Skip default routes and routes outside the main table. Skip non-unicast routes too, except the route that
        // reserves the pods' range.
        if head[1] == 0 || head[4] != 254 || (head[7] != 1 && head[5] != POD_ROUTES) {
            return;
        }
        let target = attributes(rest).find(|(kind, _)| *kind == libc::RTA_DST).map(|(_, value)| value);
        let target = target.and_then(address_of).filter(|a| !is_link_local(*a));
        found.extend(target.map(|address| crate::dual_stack::Subnet::new(address, head[1])));
    })?;
    Ok(found)
}

/// Treats an "already exists" error as success.
pub(crate) fn unless_there(result: Result<(), NetlinkError>) -> Result<(), NetlinkError> {
    match result {
        Err(error) if error.errno() == Some(libc::EEXIST) => Ok(()),
        other => other,
    }
}

pub(crate) fn open() -> Result<Socket, NetlinkError> {
    Socket::open(libc::NETLINK_ROUTE)
        .map_err(|error: io::Error| NetlinkError::new("open a netlink socket", error))
}

/// Returns the index of an interface in this thread's namespace.
///
/// This is fast only if the interface exists, because otherwise the kernel runs modprobe twice. `/sys/class/net` cannot
/// be used instead, since it shows the namespace of the process that mounted it.
#[allow(unsafe_code, reason = "if_nametoindex has no std wrapper")]
pub(crate) fn index_of_name(name: &str) -> Option<u32> {
    let name = std::ffi::CString::new(name).ok()?;
    // SAFETY: name outlives the call.
    let index = unsafe { libc::if_nametoindex(name.as_ptr()) };
    (index != 0).then_some(index)
}
