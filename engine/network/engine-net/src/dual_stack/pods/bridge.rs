//! The built-in pod network: the bridge, its addresses and its rules.
//!
//! The rules are in a separate nftables table, so pods do not change the firewall of Docker's networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::process::{Command, Stdio};

use engine_types::error::chain;

use super::bandwidth::Bandwidth;
use super::host_ports::HostPorts;
use super::store::{Attachment, Node};
use super::{BRIDGE, HostPort, PodError, nth};
use crate::dual_stack::model::{DefaultRoutes, Endpoint, Network, Pool, Protocol};
use crate::dual_stack::nft::bridged_packets_are_filtered;
use crate::dual_stack::table::Statement::*;
use crate::dual_stack::table::{Hook, Installed, Table};
use crate::dual_stack::{NetError, Netns, Subnet, bridge, conntrack, mac_of, route};

const TABLE: &str = "engine-pods";

type Attachments = BTreeMap<String, Attachment>;

#[derive(Debug)]
pub(super) struct PodBridge {
    /// Whether the bridge and its rules match the node's settings.
    is_current: bool,
    /// The address that was given out last.
    last: Option<Ipv4Addr>,
    pub(super) ports: HostPorts,
    table: Installed,
}

impl PodBridge {
    /// Reserves the host ports of running pods again.
    pub(super) fn resume(attachments: &Attachments) -> Self {
        let last = attachments.values().filter_map(|attachment| attachment.address).max();
        let mut ports = HostPorts::new();
        for (id, attachment) in attachments {
            for error in attachment.ports.iter().filter_map(|port| ports.hold(id, port).err()) {
                tracing::warn!(pod = id, error = %chain(&error), "another program has taken a pod's host port");
            }
        }
        Self { is_current: false, last, ports, table: Installed::new(TABLE) }
    }

    pub(super) fn invalidate(&mut self) {
        self.is_current = false;
    }

    /// Sets up the bridge and its rules, unless that is done.
    pub(super) fn ensure(&mut self, node: &Node, attachments: &Attachments) -> Result<Network, PodError> {
        let range = node.range()?;
        let pool = Pool::new(range, None, None);
        let own = pool.gateway.map(|gateway| (gateway, range.prefix()));
        let mtu = node.settings.as_ref().map_or(0, |settings| settings.mtu);
        let network =
            Network { bridge: BRIDGE.into(), pool: Some(pool), mtu, icc: true, ..Network::default() };
        if self.is_current && route::index_of_name(BRIDGE).is_some() {
            return Ok(network);
        }
        // The rules come first: one of them guards the loopback addresses that the bridge may route.
        self.write_rules(node, attachments)?;
        bridge::ensure(&network)?;
        remove_other_addresses(own)?;
        bridge::enable_forwarding()?;
        filter_bridged_packets();
        self.is_current = true;
        Ok(network)
    }

    pub(super) fn heal(&mut self) -> Result<(), NetError> {
        self.table.heal().inspect_err(|_| self.is_current = false)
    }

    pub(super) fn write_rules(&mut self, node: &Node, attachments: &Attachments) -> Result<(), PodError> {
        let cluster = node.settings.as_ref().map(|settings| settings.pods);
        let written = self.table.apply(rules(node.range()?, cluster, attachments, &self.ports));
        self.is_current &= written.is_ok();
        Ok(written?)
    }

    pub(super) fn allocate(
        &mut self,
        range: Subnet,
        attachments: &Attachments,
    ) -> Result<Ipv4Addr, PodError> {
        let is_taken = |address| attachments.values().any(|attachment| attachment.address == Some(address));
        self.last = next_address(range, self.last, &is_taken);
        self.last.ok_or(PodError::Exhausted(range))
    }
}

pub(super) fn remove() -> Result<(), NetError> {
    bridge::remove(&Network { bridge: BRIDGE.into(), ..Network::default() })?;
    Installed::new(TABLE).remove()
}

pub(super) fn connect(
    namespace: &Netns,
    network: &Network,
    id: &str,
    address: Ipv4Addr,
    bandwidth: Bandwidth,
) -> Result<(), NetError> {
    let range = network.pool.as_ref().map(|pool| pool.subnet).unwrap_or_default();
    let endpoint = Endpoint {
        address: Some(address),
        prefix: range.prefix(),
        gateway: nth(range, 1),
        mac: mac_of(address),
        host_interface: format!("veth{id:.11}"),
        interface: "eth0".into(),
        ..Endpoint::default()
    };
    namespace.connect(&endpoint, network, DefaultRoutes { ipv4: true, ipv6: false })?;
    // `SourceFilter` recognises the pod's port by this group.
    route::open()?.batch(&mut [route::set_group(&endpoint.host_interface, address.to_bits())])?;
    bandwidth.enforce(namespace, &endpoint.host_interface)
}

/// Deletes the conntrack entries of UDP flows to these host ports. If `gone` is given, deletes the flows that were
/// redirected to the pod with that address. Otherwise, deletes the flows that were not redirected and so reached the
/// host itself.
pub(super) fn forget_flows(ports: &[HostPort], gone: Option<Ipv4Addr>) {
    let udp = || ports.iter().filter(|port| port.protocol == Protocol::Udp);
    if udp().next().is_none() {
        return;
    }
    let forgotten = conntrack::forget(false, |flow| {
        udp().any(|port| port.host_port == flow.called.port())
            && match gone {
                Some(address) => flow.server.ip() == address,
                // The bind tests whether the address belongs to this host.
                None => flow.server == flow.called && UdpSocket::bind((flow.called.ip(), 0)).is_ok(),
            }
    });
    if let Err(error) = forgotten {
        tracing::warn!(error = %chain(&error), "UDP flows to a host port keep their old destination");
    }
}

/// Picks the next free address after `last`, wrapping around at the end of the range. This delays the reuse of a freed
/// address, because other nodes may still send a Service's traffic to that address.
fn next_address(
    range: Subnet,
    last: Option<Ipv4Addr>,
    is_taken: &dyn Fn(Ipv4Addr) -> bool,
) -> Option<Ipv4Addr> {
    // The first address is the tunnel's, the second the bridge's, and the last is for broadcasts.
    let first = 2;
    let end = range.size() - 1;
    let start = last.and_then(|last| range.offset_of(last.into())).map_or(first, |last| first.max(last + 1));
    let offsets = (start..end).chain(first..start.min(end));
    offsets.filter_map(|offset| nth(range, offset)).find(|address| !is_taken(*address))
}

/// Removes all of the bridge's addresses except `own`. The bridge can have an outdated address because a node that
/// registers again may get another pod range.
fn remove_other_addresses(own: Option<(IpAddr, u8)>) -> Result<(), NetError> {
    let index = route::index_of_name(BRIDGE).ok_or_else(|| NetError::NoInterface(BRIDGE.into()))?;
    for (address, prefix) in bridge::addresses(BRIDGE)?.into_iter().filter(|found| Some(*found) != own) {
        tracing::warn!(%address, "the node's pod range has changed; pods of the old one must be recreated");
        route::open()?.batch(&mut [route::delete_address(index, address, prefix)])?;
    }
    Ok(())
}

/// Makes the kernel pass bridged packets through the firewall. When a pod calls another pod on the same node through a
/// Service, the reply never leaves the bridge, but its address must still be translated.
fn filter_bridged_packets() {
    const SETTING: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";
    if bridged_packets_are_filtered(false) {
        return;
    }
    let _ = super::cni::run(Command::new("/sbin/modprobe").arg("br_netfilter").stdin(Stdio::null()));
    if let Err(error) = bridge::set_sysctl(SETTING, "1") {
        tracing::warn!(error = %chain(&error), "without br_netfilter, Services cannot lead to the caller's node");
    }
}

fn rules(range: Subnet, cluster: Option<Subnet>, attachments: &Attachments, ports: &HostPorts) -> Table {
    let loopback = Subnet::new(Ipv4Addr::LOCALHOST, 8);
    let mut redirects = Vec::new();
    let mut masquerade = vec![
        vec![
            SourceIn(range, true),
            DestinationIn(cluster.unwrap_or(range), false),
            OutputIs(BRIDGE, false),
            Masquerade,
        ],
        vec![SourceIn(loopback, true), OutputIs(BRIDGE, true), Masquerade],
    ];
    for (id, attachment) in attachments.iter().filter(|(_, attachment)| !attachment.ports.is_empty()) {
        let Some(address) = attachment.address else { continue };
        redirects.extend(ports.redirects(id, &attachment.ports, address));
        // When a pod connects to its own host port, masquerade the packet. The pod would drop a packet from its own
        // address.
        let own = Subnet::new(address, 32);
        masquerade.push(vec![SourceIn(own, true), DestinationIn(own, true), Masquerade]);
    }
    let mut table = Table::default();
    // The bridge routes loopback addresses for the sake of host ports. Pods must not use that.
    let guard = [DestinationIn(loopback, true), SourceIn(loopback, true)];
    table.chain("guard", Some(Hook::Raw), guard.map(|it| vec![InputIs(BRIDGE, true), it, Drop]).into());
    table.chain("prerouting", Some(Hook::Prerouting(-100)), redirects.clone());
    table.chain("output", Some(Hook::Output(-100)), redirects);
    table.chain("postrouting", Some(Hook::Postrouting), masquerade);
    // In a cluster, kubed filters the forwarded traffic instead, because it knows the other nodes.
    if cluster.is_none() {
        let closed = vec![OutputIs(BRIDGE, true), InputIs(BRIDGE, false), Drop];
        table.chain(
            "forward",
            Some(Hook::Forward),
            vec![vec![Established, Accept], vec![Redirected, Accept], closed],
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_given_out_in_turn() {
        let range = "10.244.1.0/29".parse().unwrap();
        let next = |last: Option<u8>, taken: &[u8]| {
            let last = last.map(|last| Ipv4Addr::new(10, 244, 1, last));
            next_address(range, last, &|address| taken.contains(&address.octets()[3]))
                .map(|it| it.octets()[3])
        };
        assert_eq!(next(None, &[]), Some(2));
        assert_eq!(next(Some(3), &[4]), Some(5), "2 is free, and waits for its turn");
        assert_eq!(next(Some(6), &[2]), Some(3));
        assert_eq!(next(Some(99), &[]), Some(2), "the range has changed");
        assert_eq!(next(Some(4), &[2, 3, 4, 5, 6]), None);
    }
}
