//! The underlay carries a machine's encrypted overlays. It is a network namespace whose only external link is a
//! WireGuard device.
//!
//! ```text
//! overlay ── vxlan0 ══ UDP, in the underlay ══ wg0 ══ encrypted UDP, in the host's namespace ══ other machines
//! ```
//!
//! The VXLAN sockets of these overlays are in that namespace. So no plain packet reaches or leaves them, whatever
//! happens to the host's routes and firewall.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;

use super::wireguard::{self, Control, DEVICE, Key};
use crate::dual_stack::bridge::set_sysctl;
use crate::dual_stack::netlink::{Message, NetlinkError, Socket};
use crate::dual_stack::{NetError, Netns, route};

/// The MTU of the WireGuard device. It is high enough to be no limit, since each overlay has its own MTU.
const MTU: u32 = 65520;

/// An open underlay. Dropping it changes nothing in the kernel.
#[derive(Debug)]
pub struct Underlay {
    pub(super) namespace: Netns,
    control: Control,
    /// The index of the device.
    index: u32,
    port: u16,
}

impl Underlay {
    /// Opens the underlay at `path` without disturbing its traffic, or creates it with a new key pair. `port` is
    /// WireGuard's UDP port on all machines.
    pub fn ensure(path: &Path, port: u16) -> Result<Self, NetError> {
        let namespace = Netns::open(path).or_else(|_| Netns::create(path))?;
        let find = || route::index_of(&mut namespace.lock(), DEVICE);
        if find()?.is_none() {
            create_device(&namespace)?;
        }
        let index = find()?.ok_or_else(|| NetError::NoInterface(DEVICE.into()))?;
        let socket = namespace.run(|| Socket::open(libc::NETLINK_GENERIC));
        let socket = socket.map_err(|error| NetlinkError::new("open a netlink socket", error))?;
        let mut control = Control::new(socket, DEVICE)?;
        control.ensure_identity(port)?;
        Ok(Self { namespace, control, index, port })
    }

    /// Removes the underlay at `path`, if it exists, together with its key. The underlay's UDP port is free when this
    /// returns.
    pub fn remove(path: &Path) -> Result<(), NetError> {
        super::remove_namespace(path, DEVICE)
    }

    /// Returns this machine's public key, which other machines need to accept its packets.
    pub fn public_key(&mut self) -> Result<Key, NetError> {
        self.control.read()?.public_key.ok_or_else(|| NetError::NoInterface(DEVICE.into()))
    }

    /// Makes `peers` the only machines with which packets are exchanged. `own` is the address by which the peers know
    /// this machine. Behind NAT, that is not an address of the host itself.
    pub fn set_peers(&mut self, own: IpAddr, peers: &BTreeMap<Key, IpAddr>) -> Result<(), NetError> {
        self.set_address(own)?;
        for change in self.control.read()?.changes(peers) {
            self.control.apply(&change, self.port)?;
        }
        // A machine on its own opens no UDP port.
        if !peers.is_empty() {
            let purpose = format!("open UDP port {} for encrypted networks", self.port);
            let up = Message::new(libc::RTM_NEWLINK, 0, &route::link_header(self.index, true), purpose);
            self.namespace.lock().batch(&mut [up, route::route_all_by(self.index, own.is_ipv6())])?;
        }
        Ok(())
    }

    fn set_address(&self, own: IpAddr) -> Result<(), NetError> {
        let current = route::addresses_of(&mut self.namespace.lock(), self.index)?;
        if !current.iter().any(|(address, _)| *address == own) {
            if own.is_ipv6() {
                let setting = format!("/proc/sys/net/ipv6/conf/{DEVICE}/disable_ipv6");
                self.namespace.enter(|| set_sysctl(&setting, "0"))?;
            }
            let prefix = if own.is_ipv6() { 128 } else { 32 };
            self.namespace.lock().batch(&mut [route::add_address(self.index, own, prefix)])?;
        }
        for (address, prefix) in current.into_iter().filter(|(address, _)| *address != own) {
            self.namespace.lock().batch(&mut [route::delete_address(self.index, address, prefix)])?;
        }
        Ok(())
    }
}

/// Creates the WireGuard device in `namespace`. Its UDP socket stays in the namespace of the calling thread.
fn create_device(namespace: &Netns) -> Result<(), NetlinkError> {
    let mut message = wireguard::new_device(DEVICE, MTU);
    message.attribute(libc::IFLA_NET_NS_FD, &namespace.descriptor().as_raw_fd().to_ne_bytes());
    route::open()?.batch(&mut [message])
}
