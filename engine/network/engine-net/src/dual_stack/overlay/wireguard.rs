//! Configures WireGuard devices over generic netlink (`linux/wireguard.h`), and computes the changes that a device
//! needs.
//!
//! Overlays use WireGuard rather than IPsec because each WireGuard handshake creates fresh keys and counters. No secret
//! is shared, and a restart cannot repeat a nonce.
//!
//! The VXLAN sockets of encrypted overlays are in a namespace whose only link is the WireGuard device, so encryption
//! does not depend on a firewall rule. Encrypted overlays are stored with an out-of-range VNI, so that an older release
//! cannot open them without encryption.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};

use crate::dual_stack::netlink::{ACK, CREATE, DUMP, EXCLUSIVE, Message, NetlinkError, Socket, attributes};
use crate::dual_stack::{Subnet, route};

pub(super) const DEVICE: &str = "wg0";

const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;
const VERSION: u8 = 1;

const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PUBLIC_KEY: u16 = 4;
const DEVICE_LISTEN_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;

const PEER_PUBLIC_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_ALLOWED_IPS: u16 = 9;
const REMOVE_PEER: u32 = 1;
const REPLACE_ALLOWED_IPS: u32 = 2;

const ALLOWED_FAMILY: u16 = 1;
const ALLOWED_ADDRESS: u16 = 2;
const ALLOWED_PREFIX: u16 = 3;

/// The keepalive interval. Keepalives make both peers start handshakes, so a session begins as soon as each peer has
/// the other's key. This also helps when one peer's clock is set back. Its own handshakes are then rejected as replays,
/// but the other peer's handshakes restore the session.
const KEEPALIVE_SECONDS: u16 = 25;

/// A Curve25519 key.
pub type Key = [u8; 32];

/// The state of a WireGuard device, as the kernel reports it.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Device {
    pub(crate) public_key: Option<Key>,
    /// The address that each peer may use.
    pub(crate) peers: BTreeMap<Key, Option<IpAddr>>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Change {
    Remove(Key),
    Set(Key, IpAddr),
}

impl Device {
    /// Returns the changes that lead to `desired`. An unchanged peer is left alone, so it keeps its session.
    pub(crate) fn changes(&self, desired: &BTreeMap<Key, IpAddr>) -> Vec<Change> {
        let gone = self.peers.keys().filter(|key| !desired.contains_key(*key));
        let new = desired.iter().filter(|(key, address)| self.peers.get(*key) != Some(&Some(**address)));
        gone.map(|key| Change::Remove(*key))
            .chain(new.map(|(key, address)| Change::Set(*key, *address)))
            .collect()
    }

    /// Parses one message of a dump. A peer may continue in the next message.
    fn absorb(&mut self, body: &[u8]) {
        let key = |list: &[u8], kind| Key::try_from(find(list, kind)?).ok();
        let list = body.get(4..).unwrap_or_default();
        self.public_key = self.public_key.or(key(list, DEVICE_PUBLIC_KEY));
        for (_, peer) in attributes(find(list, DEVICE_PEERS).unwrap_or_default()) {
            let Some(key) = key(peer, PEER_PUBLIC_KEY) else { continue };
            let mut allowed = attributes(find(peer, PEER_ALLOWED_IPS).unwrap_or_default());
            let address = allowed.find_map(|(_, entry)| route::address_of(find(entry, ALLOWED_ADDRESS)?));
            let known = self.peers.entry(key).or_default();
            *known = known.or(address);
        }
    }
}

fn find(list: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(list).find(|(own, _)| *own == kind).map(|(_, value)| value)
}

/// A netlink connection to the WireGuard device of the namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Control {
    socket: Socket,
    target: Target,
}

/// Where messages go: the netlink family, and the device.
#[derive(Debug, Clone, Copy)]
struct Target {
    family: u16,
    device: &'static str,
}

impl Control {
    pub(crate) fn new(mut socket: Socket, device: &'static str) -> Result<Self, NetlinkError> {
        const PURPOSE: &str = "find WireGuard's netlink family";
        let header = [libc::CTRL_CMD_GETFAMILY as u8, 1, 0, 0];
        // Request an acknowledgement, which marks the end of the reply.
        let mut request = Message::new(libc::GENL_ID_CTRL as u16, ACK, &header, PURPOSE);
        request.text(libc::CTRL_ATTR_FAMILY_NAME as u16, "wireguard");
        let mut family = None;
        socket.dump(&mut request, |_, body| {
            let id = find(body.get(4..).unwrap_or_default(), libc::CTRL_ATTR_FAMILY_ID as u16);
            family = id.and_then(|id| id.try_into().ok()).map(u16::from_ne_bytes);
        })?;
        let family = family.ok_or_else(|| NetlinkError::new(PURPOSE, io::ErrorKind::NotFound.into()))?;
        Ok(Self { socket, target: Target { family, device } })
    }

    pub(crate) fn read(&mut self) -> Result<Device, NetlinkError> {
        let mut device = Device::default();
        let mut request = message(self.target, GET_DEVICE, DUMP, "read the WireGuard device".into());
        self.socket.dump(&mut request, |_, body| device.absorb(body))?;
        Ok(device)
    }

    /// Generates a key pair and sets the port, unless the device already has a key pair.
    pub(crate) fn ensure_identity(&mut self, port: u16) -> Result<(), NetlinkError> {
        if self.read()?.public_key.is_some() {
            return Ok(());
        }
        let private_key = random_key().map_err(|error| NetlinkError::new("read /dev/random", error))?;
        let mut request = message(self.target, SET_DEVICE, 0, "set the key of the WireGuard device".into());
        request
            .attribute(DEVICE_PRIVATE_KEY, &private_key)
            .attribute(DEVICE_LISTEN_PORT, &port.to_ne_bytes());
        self.socket.batch(&mut [request])
    }

    /// Applies one change to the device's peers, all of which listen on `port`.
    pub(crate) fn apply(&mut self, change: &Change, port: u16) -> Result<(), NetlinkError> {
        self.socket.batch(&mut [change_message(self.target, change, port)])
    }

    /// Adds or updates a peer that is the gateway to a whole address range.
    pub(crate) fn set_gateway(
        &mut self,
        key: &Key,
        endpoint: SocketAddr,
        range: Subnet,
    ) -> Result<(), NetlinkError> {
        self.socket.batch(&mut [peer_message(self.target, key, Some((endpoint, range)))])
    }
}

/// Builds the message that creates a WireGuard device. It must be sent on a routing netlink socket.
pub(crate) fn new_device(name: &str, mtu: u32) -> Message {
    let purpose = "create a WireGuard device, which needs the kernel module wireguard";
    let mut message =
        Message::new(libc::RTM_NEWLINK, CREATE | EXCLUSIVE, &route::link_header(0, false), purpose);
    message.text(libc::IFLA_IFNAME, name).attribute(libc::IFLA_MTU, &mtu.to_ne_bytes());
    message.nest(libc::IFLA_LINKINFO, |info| {
        info.attribute(route::IFLA_INFO_KIND, b"wireguard");
    });
    message
}

/// Reads a private key from /dev/random, which unlike /dev/urandom waits until the generator is seeded. The kernel
/// clamps the key.
fn random_key() -> io::Result<Key> {
    let mut key = Key::default();
    std::fs::File::open("/dev/random")?.read_exact(&mut key)?;
    Ok(key)
}

fn message(target: Target, command: u8, flags: u16, purpose: String) -> Message {
    let mut message = Message::new(target.family, flags, &[command, VERSION, 0, 0], purpose);
    message.text(DEVICE_NAME, target.device);
    message
}

/// Builds the message for a change. A peer has the same address inside the tunnel as outside.
fn change_message(target: Target, change: &Change, port: u16) -> Message {
    match *change {
        Change::Remove(key) => peer_message(target, &key, None),
        Change::Set(key, address) => {
            peer_message(target, &key, Some((SocketAddr::new(address, port), Subnet::new(address, 128))))
        }
    }
}

/// Builds the message that sets a peer's endpoint and allowed addresses. Without `addresses`, it removes the peer.
fn peer_message(target: Target, key: &Key, addresses: Option<(SocketAddr, Subnet)>) -> Message {
    let (flags, purpose) = match addresses {
        None => (REMOVE_PEER, "remove a WireGuard peer".to_owned()),
        Some((endpoint, _)) => (REPLACE_ALLOWED_IPS, format!("add the WireGuard peer {}", endpoint.ip())),
    };
    let mut message = message(target, SET_DEVICE, 0, purpose);
    message.nest(DEVICE_PEERS, |peers| {
        peers.nest(0, |peer| {
            peer.attribute(PEER_PUBLIC_KEY, key).attribute(PEER_FLAGS, &flags.to_ne_bytes());
            if let Some((endpoint, allowed)) = addresses {
                describe_peer(peer, endpoint, allowed);
            }
        });
    });
    message
}

fn describe_peer(peer: &mut Message, endpoint: SocketAddr, allowed: Subnet) {
    let family = u16::from(route::family(endpoint.ip())).to_ne_bytes();
    let address = route::bytes(endpoint.ip());
    let port = endpoint.port().to_be_bytes();
    // `struct sockaddr_in` or `sockaddr_in6`.
    let (before, after) = if endpoint.is_ipv4() { (0, 8) } else { (4, 4) };
    let socket_address = [&family[..], &port, &[0; 8][..before], &address, &[0; 8][..after]].concat();
    peer.attribute(PEER_ENDPOINT, &socket_address)
        .attribute(PEER_KEEPALIVE, &KEEPALIVE_SECONDS.to_ne_bytes());
    peer.nest(PEER_ALLOWED_IPS, |list| {
        list.nest(0, |entry| {
            entry
                .attribute(ALLOWED_FAMILY, &u16::from(route::family(allowed.address())).to_ne_bytes())
                .attribute(ALLOWED_ADDRESS, &route::bytes(allowed.address()));
            entry.attribute(ALLOWED_PREFIX, &[allowed.prefix()]);
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dual_stack::netlink::HEADER;

    fn host(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    #[test]
    fn only_peers_that_differ_are_changed() {
        let peers = [1, 2, 3, 4].map(|number| ([number; 32], Some(host(number))));
        let device = Device { public_key: None, peers: peers.into() };
        // 1 stays, 2 has moved, 3 has rebooted with a new key, 4 was removed, 5 has joined.
        let desired = [(1, 1), (2, 20), (30, 3), (5, 5)].map(|(key, number)| ([key; 32], host(number)));
        let expected = [
            Change::Remove([3; 32]),
            Change::Remove([4; 32]),
            Change::Set([2; 32], host(20)),
            Change::Set([5; 32], host(5)),
            Change::Set([30; 32], host(3)),
        ];
        assert_eq!(device.changes(&desired.into()), expected);
    }

    #[test]
    fn the_allowed_address_has_a_family_of_its_own() {
        let addresses = (SocketAddr::new(host(1), 4793), Subnet::new(std::net::Ipv6Addr::LOCALHOST, 128));
        let mut message = peer_message(Target { family: 30, device: DEVICE }, &[1; 32], Some(addresses));
        let body = &message.finish(1, true)[HEADER..];
        let peer = find(find(&body[4..], DEVICE_PEERS).unwrap(), 0).unwrap();
        let allowed = find(find(peer, PEER_ALLOWED_IPS).unwrap(), 0).unwrap();
        assert_eq!(find(allowed, ALLOWED_FAMILY).unwrap(), (libc::AF_INET6 as u16).to_ne_bytes());
    }

    /// The kernel reports peers in the same format in which they are set, so the test parses a request as if it were a
    /// report.
    #[test]
    fn a_peer_that_was_set_needs_no_change() {
        let desired = BTreeMap::from([([1; 32], host(1)), ([2; 32], "2001:db8::2".parse().unwrap())]);
        let mut device = Device::default();
        for (change, size) in Device::default().changes(&desired).iter().zip([16, 28]) {
            let mut message = change_message(Target { family: 30, device: DEVICE }, change, 4790);
            let body = &message.finish(1, true)[HEADER..];
            let peer = find(find(&body[4..], DEVICE_PEERS).unwrap(), 0).unwrap();
            let endpoint = find(peer, PEER_ENDPOINT).unwrap();
            assert_eq!((endpoint.len(), &endpoint[2..4]), (size, &[0x12, 0xb6][..]));
            device.absorb(body);
        }
        assert!(device.changes(&desired).is_empty());
    }
}
