//! One machine's part of an overlay network: a namespace with a bridge, a VXLAN tunnel and a load balancer.
//!
//! ```text
//! container ── veth ──┐
//! container ── veth ── br0 ── vxlan0 ══ UDP, from the host's namespace ══ other machines
//!                      │ balancer address, virtual IPs
//!        ingress only: uplink ── the host's gateway bridge ── published ports
//! ```
//!
//! The namespace keeps the overlay apart from the host's routes and firewall, so subnets may overlap. With this
//! namespace, a machine also needs only one rule set per network, however many containers there are. All state is in
//! the kernel, so the overlay works without any process. The namespace is created on first use, and the tunnel is
//! created when the first remote address is added.

mod probe;
pub(crate) mod tunnel;
mod underlay;
pub(crate) mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

use crate::dual_stack::bridge::set_sysctl;
use crate::dual_stack::mac::mac_bytes;
use crate::dual_stack::model::{DefaultRoutes, Endpoint, Protocol};
use crate::dual_stack::netns::BridgePort;
use crate::dual_stack::nft::balancer;
use crate::dual_stack::{NetError, Netns, conntrack, route};
use tunnel::Tunnel;

pub use crate::dual_stack::nft::senders::SenderFilter;
pub use underlay::Underlay;
pub use wireguard::Key;

const BRIDGE: &str = "br0";
/// The interface on which clients of published ports arrive.
pub const UPLINK: &str = "uplink";

/// The settings that are fixed for the lifetime of an overlay on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The VXLAN network identifier.
    pub vni: u32,
    /// The UDP port of the tunnel on all machines.
    pub port: u16,
    /// The MTU inside the overlay.
    pub mtu: u32,
    /// The prefix length of the subnet.
    pub prefix: u8,
}

/// The state of an overlay that changes as tasks and machines come and go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// The source address of the connections that this machine balances.
    pub balancer: Option<Ipv4Addr>,
    /// Addresses on other machines, each with the address of its machine.
    pub peers: BTreeMap<Ipv4Addr, IpAddr>,
    /// The services that are balanced.
    pub services: Vec<Service>,
    /// If set, containers can reach only these load balancer addresses, and cannot reach each other.
    pub only_balancers: Option<Vec<Ipv4Addr>>,
}

/// A group of containers across which connections are load-balanced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Service {
    /// The service's id, which is unique in the network.
    pub id: String,
    /// The virtual IP.
    pub address: Option<Ipv4Addr>,
    /// Ports served on [`UPLINK`].
    pub ports: Vec<ServicePort>,
    /// The containers that take new connections.
    pub backends: Vec<Ipv4Addr>,
}

/// A port of the routing mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServicePort {
    pub protocol: Protocol,
    /// The port that clients connect to.
    pub published: u16,
    /// The port on which the backends listen.
    pub target: u16,
}

/// An open overlay. Dropping it changes nothing in the kernel.
#[derive(Debug)]
pub struct Overlay {
    namespace: Netns,
    settings: Settings,
    /// The index of the bridge.
    bridge: u32,
    tunnel: Option<Tunnel>,
    /// The topology that was last applied, or `None` while the kernel's state is unknown.
    applied: Option<Topology>,
    /// The ping socket, which is opened on first use.
    pings: Option<UdpSocket>,
}

impl Overlay {
    /// Creates an empty overlay, pinned at `path`.
    pub fn create(path: &Path, settings: Settings) -> Result<Self, NetError> {
        let namespace = Netns::create(path)?;
        namespace.enter(set_sysctls)?;
        // The bridge comes last: an overlay that has it is complete.
        let bridge = route::add_bridge(BRIDGE, settings.mtu, mac_bytes(Ipv4Addr::UNSPECIFIED));
        namespace.lock().batch(&mut [bridge])?;
        Self::within(namespace, settings)
    }

    /// Opens an overlay that an earlier process created, without disturbing its traffic.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, NetError> {
        Self::within(Netns::open(path)?, settings)
    }

    fn within(namespace: Netns, settings: Settings) -> Result<Self, NetError> {
        let bridge = route::index_of(&mut namespace.lock(), BRIDGE)?;
        let bridge = bridge.ok_or_else(|| NetError::NoInterface(BRIDGE.into()))?;
        let tunnel = Tunnel::find(&namespace, bridge)?;
        Ok(Self { namespace, settings, bridge, tunnel, applied: None, pings: None })
    }

    /// Removes the overlay at `path`, if there is one. Its VNI is free when this returns.
    pub fn remove(path: &Path) -> Result<(), NetError> {
        remove_namespace(path, tunnel::DEVICE)
    }

    /// Returns the overlay's own namespace, so that the caller can connect the [`UPLINK`] interface.
    #[must_use]
    pub fn namespace(&self) -> &Netns {
        &self.namespace
    }

    /// Whether [`UPLINK`] is connected.
    pub fn has_uplink(&self) -> Result<bool, NetError> {
        Ok(route::index_of(&mut self.namespace.lock(), UPLINK)?.is_some())
    }

    /// Gives a container an interface. Other machines expect the MAC address that [`crate::dual_stack::mac_of`] derives
    /// from its IP address.
    pub fn connect(&self, container: &Netns, endpoint: &Endpoint) -> Result<(), NetError> {
        let port = BridgePort { bridge: self.bridge, mtu: self.settings.mtu, hairpin: false };
        container.plug_into(&mut self.namespace.lock(), port, endpoint, DefaultRoutes::default())
    }

    /// Takes down a port of this overlay's bridge, like [`crate::dual_stack::bridge::close_port`].
    pub fn close_port(&self, name: &str) -> Result<(), NetError> {
        Ok(route::set_down(&mut self.namespace.lock(), name)?)
    }

    /// Applies the changes since the last topology. After an error, the next call applies the whole topology.
    pub fn update(&mut self, new: &Topology) -> Result<(), NetError> {
        self.update_over(None, new)
    }

    /// Applies a topology like [`Overlay::update`]. With an underlay the overlay is encrypted. Every call must pass the
    /// same underlay.
    pub fn update_over(&mut self, underlay: Option<&Underlay>, new: &Topology) -> Result<(), NetError> {
        if self.applied.as_ref() == Some(new) {
            return Ok(());
        }
        let old = self.applied.take();
        // A machine on its own opens no UDP port.
        if let (None, Some(machine)) = (&self.tunnel, new.peers.values().next()) {
            Tunnel::create(&self.namespace, underlay, self.settings, machine.is_ipv6())?;
            self.tunnel = Tunnel::find(&self.namespace, self.bridge)?;
        }
        // Set the addresses before the peers, because changing the bridge's MAC address flushes its neighbour entries.
        self.set_addresses(new)?;
        let gone = match &mut self.tunnel {
            Some(tunnel) => tunnel.set_peers(&self.namespace, &new.peers)?,
            None => Vec::new(),
        };
        self.namespace.enter(|| {
            set_rules(old.as_ref(), new)?;
            reset_clients_of(&gone);
            Ok(())
        })?;
        self.applied = Some(new.clone());
        Ok(())
    }

    /// Assigns the bridge's addresses. The bridge answers ARP for the virtual IPs, so each machine balances its own
    /// containers' connections.
    fn set_addresses(&self, topology: &Topology) -> Result<(), NetError> {
        let own = topology.balancer.map(|address| (IpAddr::V4(address), self.settings.prefix));
        let virtual_ips = topology.services.iter().filter_map(|service| Some((service.address?.into(), 32)));
        let desired: BTreeSet<_> = virtual_ips.chain(own).collect();
        let mut socket = self.namespace.lock();
        let current: BTreeSet<_> = route::addresses_of(&mut socket, self.bridge)?.into_iter().collect();
        if let Some((address, _)) = own.filter(|own| !current.contains(own)) {
            let mut set_mac = route::set_up(BRIDGE);
            set_mac.attribute(libc::IFLA_ADDRESS, &mac_bytes(address));
            socket.batch(&mut [set_mac])?;
        }
        for &(address, prefix) in current.difference(&desired) {
            socket.batch(&mut [route::delete_address(self.bridge, address, prefix)])?;
        }
        for &(address, prefix) in desired.difference(&current) {
            socket.batch(&mut [route::add_address(self.bridge, address, prefix)])?;
        }
        Ok(())
    }
}

/// Deletes `device`, and then its namespace. The device is deleted explicitly so that it is gone when this function
/// returns. If only the namespace were deleted, the kernel would delete the device later.
fn remove_namespace(path: &Path, device: &str) -> Result<(), NetError> {
    if let Ok(namespace) = Netns::open(path) {
        let deleted = namespace.lock().batch(&mut [route::delete_link(device)]);
        deleted.or_else(|error| if error.errno() == Some(libc::ENODEV) { Ok(()) } else { Err(error) })?;
    }
    Netns::remove(path).map_err(|source| NetError::Namespace { path: path.to_owned(), source })
}

fn set_rules(old: Option<&Topology>, new: &Topology) -> Result<(), NetError> {
    if let Some(balancers) = &new.only_balancers
        && old.is_none_or(|old| old.only_balancers != new.only_balancers)
    {
        balancer::isolate(balancers)?;
    }
    if old.is_some_and(|old| old.services == new.services) {
        return Ok(());
    }
    // With br_netfilter, a connection that is balanced back to its own client loses its first packet. The module may be
    // loaded at any time, so this setting is repeated.
    let _ = set_sysctl("/proc/sys/net/bridge/bridge-nf-call-iptables", "0");
    balancer::replace(&new.services)?;
    // A segment outside the tracked window would skip the translation and be answered with a reset. The
    // setting exists only once the rules have loaded connection tracking.
    let _ = set_sysctl("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1");
    // Forget the UDP flows that do not lead to a current backend. Otherwise a client that keeps sending would never be
    // balanced again.
    let backends: BTreeSet<IpAddr> =
        new.services.iter().flat_map(|s| &s.backends).map(|&a| a.into()).collect();
    if let Err(error) = conntrack::forget(false, |flow| !backends.contains(&flow.server.ip())) {
        tracing::debug!(%error, "UDP flows keep their backends");
    }
    Ok(())
}

/// Deletes the conntrack entries of backends that are gone. A client's next segment is then balanced to another
/// backend, which answers with a reset. This is needed because a task on a lost machine cannot close its own
/// connections.
fn reset_clients_of(gone: &[Ipv4Addr]) {
    if !gone.is_empty()
        && let Err(error) = conntrack::forget_served_by(&gone.iter().copied().map(IpAddr::V4).collect())
    {
        tracing::debug!(%error, "clients of lost tasks wait for their own timeouts");
    }
}

fn set_sysctls() -> Result<(), NetError> {
    crate::dual_stack::bridge::enable_forwarding()?;
    // Balanced packets leave by the interface they came from.
    set_sysctl("/proc/sys/net/ipv4/conf/all/send_redirects", "0")?;
    set_sysctl("/proc/sys/net/ipv4/conf/default/send_redirects", "0")
}
