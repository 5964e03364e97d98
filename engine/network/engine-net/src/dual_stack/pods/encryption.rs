//! The WireGuard device that carries pods' packets between nodes in place of direct routes and VXLAN.
//!
//! Each peer may send from its own pod range only. As with swarm's underlay, the private key exists only in the kernel,
//! and lasts as long as the device.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use super::peers::{Uplink, Way};
use crate::dual_stack::netlink::{Message, NetlinkError, Socket};
use crate::dual_stack::overlay::Key;
use crate::dual_stack::overlay::wireguard::{self, Change, Control};
use crate::dual_stack::{NetError, Subnet, route};

/// The device's name.
pub const DEVICE: &str = "kube-wg";
/// The device's UDP port. Swarm's WireGuard uses 4790, and RDMA 4791.
pub const PORT: u16 = 4792;
/// The bytes that WireGuard over IPv4 adds to a packet.
pub const OVERHEAD: u32 = 60;

/// The address and the pod range of each other node, by its public key.
pub type Peers = BTreeMap<Key, (Ipv4Addr, Subnet)>;

/// Manages the WireGuard device. Dropping this value changes nothing in the kernel.
#[derive(Debug, Default)]
pub struct Tunnel {
    applied: Peers,
}

impl Tunnel {
    /// Makes these nodes the only peers, and keeps the sessions of unchanged peers. `own` is this node's range. Returns
    /// this node's public key, and the route into the device.
    pub fn set(&mut self, uplink: Uplink, own: Subnet, peers: Peers) -> Result<(Key, Way), NetError> {
        let mut routes = route::open()?;
        if route::index_of_name(DEVICE).is_none() {
            routes.batch(&mut [wireguard::new_device(DEVICE, uplink.mtu.saturating_sub(OVERHEAD))])?;
        }
        let missing = || NetError::NoInterface(DEVICE.into());
        let index = route::index_of_name(DEVICE).ok_or_else(missing)?;
        let socket = Socket::open(libc::NETLINK_GENERIC);
        let socket = socket.map_err(|error| NetlinkError::new("open a netlink socket", error))?;
        let mut control = Control::new(socket, DEVICE)?;
        control.ensure_identity(PORT)?;

        // The node uses the first address of its own range as the source when it connects to other nodes' pods.
        route::unless_there(routes.batch(&mut [route::add_address(index, own.address(), 32)]))?;
        for (address, prefix) in route::addresses_of(&mut routes, index)? {
            if address != own.address() {
                routes.batch(&mut [route::delete_address(index, address, prefix)])?;
            }
        }
        let purpose = format!("open UDP port {PORT} for WireGuard");
        routes.batch(&mut [Message::new(libc::RTM_NEWLINK, 0, &route::link_header(index, true), purpose)])?;

        let device = control.read()?;
        let applied = std::mem::take(&mut self.applied);
        for key in device.peers.keys().filter(|key| !peers.contains_key(*key)) {
            control.apply(&Change::Remove(*key), PORT)?;
        }
        for (key, &(address, range)) in &peers {
            let is_in_kernel = device.peers.get(key) == Some(&Some(range.address()));
            if !is_in_kernel || applied.get(key) != peers.get(key) {
                control.set_gateway(key, SocketAddr::from((address, PORT)), range)?;
            }
        }
        self.applied = peers;
        Ok((device.public_key.ok_or_else(missing)?, Way::Interface(index)))
    }
}

/// Deletes the device with its key and routes, if there is one.
pub fn remove() -> Result<(), NetError> {
    if route::index_of_name(DEVICE).is_some() {
        route::open()?.batch(&mut [route::delete_link(DEVICE)])?;
    }
    Ok(())
}
