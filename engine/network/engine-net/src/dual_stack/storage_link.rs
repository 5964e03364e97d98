//! The WireGuard device that carries the traffic between the copies of replicated volumes.
//!
//! DRBD opens its sockets in the host's namespace, so the device cannot have a namespace of its own as the overlays'
//! does. It has only a link-local address instead. A socket with such an address is bound to its device, so no plain
//! packet reaches or leaves it, whatever happens to the host's routes and firewall. The address is derived from the
//! public key, so none has to be allocated.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use crate::dual_stack::bridge::set_sysctl;
use crate::dual_stack::netlink::{Message, NetlinkError, Socket};
use crate::dual_stack::overlay::Key;
use crate::dual_stack::overlay::wireguard::{self, Change, Control};
use crate::dual_stack::{NetError, Subnet, route};

/// The device's name.
pub const DEVICE: &str = "volumes-wg";
/// The device's UDP port.
pub const PORT: u16 = 4793;
/// Leaves room for WireGuard over IPv6 on a network with an MTU of 1400.
const MTU: u32 = 1320;

/// Returns the address inside the tunnel of the machine that has this public key.
pub fn inner_address(key: &Key) -> Ipv6Addr {
    let mut octets = [0; 16];
    octets[..2].copy_from_slice(&[0xfe, 0x80]);
    octets[8..].copy_from_slice(&key[..8]);
    octets.into()
}

/// Creates the device unless it exists, and returns its public key. The private key exists only in the kernel.
pub fn ensure() -> Result<Key, NetError> {
    let mut routes = route::open()?;
    if route::index_of_name(DEVICE).is_none() {
        routes.batch(&mut [wireguard::new_device(DEVICE, MTU)])?;
    }
    let missing = || NetError::NoInterface(DEVICE.into());
    let index = route::index_of_name(DEVICE).ok_or_else(missing)?;
    let mut control = control()?;
    control.ensure_identity(PORT)?;
    let key = control.read()?.public_key.ok_or_else(missing)?;
    set_sysctl(&format!("/proc/sys/net/ipv6/conf/{DEVICE}/disable_ipv6"), "0")?;
    let purpose = format!("open UDP port {PORT} for replicated volumes");
    routes.batch(&mut [Message::new(libc::RTM_NEWLINK, 0, &route::link_header(index, true), purpose)])?;
    route::unless_there(routes.batch(&mut [route::add_address(index, inner_address(&key).into(), 64)]))?;
    Ok(key)
}

/// Makes `peers` the only machines with which packets are exchanged. Peers that stay keep their sessions.
pub fn set_peers(peers: &BTreeMap<Key, IpAddr>) -> Result<(), NetError> {
    let mut control = control()?;
    for key in control.read()?.peers.keys().filter(|key| !peers.contains_key(*key)) {
        control.apply(&Change::Remove(*key), PORT)?;
    }
    for (key, address) in peers {
        let inner = Subnet::new(inner_address(key), 128);
        control.set_gateway(key, SocketAddr::new(*address, PORT), inner)?;
    }
    Ok(())
}

fn control() -> Result<Control, NetlinkError> {
    let socket = Socket::open(libc::NETLINK_GENERIC);
    Control::new(socket.map_err(|error| NetlinkError::new("open a netlink socket", error))?, DEVICE)
}
