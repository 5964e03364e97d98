//! Restricts which hosts may send VXLAN packets into this host's overlays. VXLAN itself accepts packets from any host.
//!
//! ```text
//! chain    match                               action
//! input    udp dport PORT                      jump vxlan
//! vxlan    from a node or a trusted subnet     accept
//!          the VNI of an overlay on this host  jump refuse
//!          any other VNI                       accept
//!          too short to contain a VNI          drop
//! refuse   any packet                          record the source address, then drop
//! ```
//!
//! Every expression and set type used here is part of the module `nf_tables` itself.
//!
//! The nodes' addresses are read from the overlays' endpoints. Earlier releases already send those endpoints, so the
//! filter also works with them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::expression::Expression::*;
use super::published::Element;
use super::rules::{Chain, Family, INPUT, hook};
use super::transaction::{self, NEW_ELEMENTS};
use crate::dual_stack::route::{address_of, bytes};
use crate::dual_stack::{NetError, Subnet, model};

/// The filter's table. It is separate from the firewall's, so that a failure here does not affect the bridges' rules.
const TABLE: &str = "engine-overlay";
const NODES: &str = "nodes";
const DROPPED: &str = "dropped";
/// How many senders of dropped packets the kernel remembers, and for how long.
const DROPPED_LIMITS: (u32, Duration) = (16, Duration::from_secs(120));

/// The filter for VXLAN packets that arrive in the calling thread's namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SenderFilter {
    /// The UDP port and VNI of each overlay. Packets of other VNIs pass.
    pub tunnels: BTreeSet<(u16, u32)>,
    /// The addresses of the other nodes.
    pub nodes: BTreeSet<IpAddr>,
    /// The subnets from which packets are accepted, in addition to the addresses in `nodes`.
    pub trusted: Vec<Subnet>,
    /// Whether packets over IPv6 are filtered too.
    pub ipv6: bool,
}

impl SenderFilter {
    /// Replaces the kernel's filter in one transaction.
    pub fn install(&self) -> Result<(), NetError> {
        let mut batch = Vec::new();
        for &family in self.families() {
            let create = || transaction::new_table_named(TABLE, family);
            // Create the table first, because deleting a missing table would fail.
            batch.extend([create(), transaction::delete_table(TABLE, family), create()]);
            batch.push(transaction::new_address_set(TABLE, family, DROPPED, Some(DROPPED_LIMITS)));
            batch.push(transaction::new_address_set(TABLE, family, NODES, None));
            let nodes = self.nodes.iter().filter(|node| Family::of(**node) == family);
            let nodes: Vec<_> = nodes.map(|node| Element { key: bytes(*node), value: Vec::new() }).collect();
            batch.extend(transaction::change_set(TABLE, NEW_ELEMENTS, family, NODES, &nodes));
            batch.extend(transaction::write_chains_in(TABLE, self.chains(family).iter()));
        }
        transaction::commit(batch)?;
        if self.ipv6 { Ok(()) } else { transaction::remove(TABLE, &[Family::Ip6]) }
    }

    /// Whether the filter's rules still exist. Another program may have flushed them.
    pub fn is_installed(&self) -> Result<bool, NetError> {
        let chains = self.families().iter().flat_map(|family| self.chains(*family));
        Ok(transaction::count_rules(TABLE)? == chains.map(|chain| chain.rules.len()).sum::<usize>())
    }

    /// Removes the kernel's filter, if there is one.
    pub fn remove() -> Result<(), NetError> {
        transaction::remove(TABLE, &[Family::Ip, Family::Ip6])
    }

    /// Returns some of the senders whose packets were dropped in the last two minutes. Drops from before
    /// [`Self::install`] are not included.
    pub fn dropped_senders(&self) -> Result<BTreeSet<IpAddr>, NetError> {
        let mut senders = BTreeSet::new();
        for &family in self.families() {
            let keys = transaction::set_keys(TABLE, family, DROPPED)?;
            senders.extend(keys.iter().filter_map(|key| address_of(key)));
        }
        Ok(senders)
    }

    fn families(&self) -> &'static [Family] {
        if self.ipv6 { &[Family::Ip, Family::Ip6] } else { &[Family::Ip] }
    }

    fn chains(&self, family: Family) -> [Chain; 3] {
        let ports: BTreeSet<u16> = self.tunnels.iter().map(|(port, _)| *port).collect();
        let arriving = |port| vec![Protocol(model::Protocol::Udp), DestinationPort(port)];
        let input = ports.into_iter().map(|port| [arriving(port), vec![Jump("vxlan".into())]].concat());

        let mut vxlan = vec![vec![SourceInSet(NODES), Accept]];
        let trusted = self.trusted.iter().filter(|subnet| Family::of(subnet.address()) == family);
        vxlan.extend(trusted.map(|subnet| vec![SourceIn(*subnet, true), Accept]));
        for &(port, vni) in &self.tunnels {
            vxlan.push([arriving(port), vec![VniIs(vni), Jump("refuse".into())]].concat());
        }
        // IPv6 is reassembled after this hook, and a first fragment may end before the VNI.
        vxlan.extend([vec![HasVni, Accept], vec![Drop]]);

        let chain = |name, hook, rules| Chain { family, name, hook, rules };
        [
            chain("input", hook("filter", INPUT, 0), input.collect()),
            chain("vxlan", None, vxlan),
            chain("refuse", None, vec![vec![AddSourceTo(DROPPED)], vec![Drop]]),
        ]
    }
}
