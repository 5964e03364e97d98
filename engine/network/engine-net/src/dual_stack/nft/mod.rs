//! The firewall: one nftables table of each family, replaced atomically.
//!
//! [`rules`] computes the rules for a set of networks and links, [`published`] keeps the published ports in maps,
//! [`expression`] encodes rules, and [`transaction`] builds the netlink batches. Each port is one element of a map, so
//! the cost of adding or removing it does not depend on the number of ports. The chain `DOCKER-USER` belongs to the
//! user: it is created once and never flushed.
//!
//! Everything is written over netlink; neither `nft` nor `iptables` is run.

pub(crate) mod balancer;
mod expression;
mod host;
mod monitor;
mod private_link;
mod published;
pub(crate) mod resolver;
mod rules;
pub(crate) mod senders;
pub(crate) mod sources;
pub mod table;
mod transaction;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Mutex;

use crate::dual_stack::Subnet;
use crate::dual_stack::error::NetError;
use crate::dual_stack::model::{Link, Network, PublishedPort};
pub use engine_types::network::Openings;

pub use host::load_host_firewall;
pub use monitor::Monitor;
pub use private_link::PrivateLink;
use published::Published;
use rules::{Chain, Circumstances};

/// The interface group of the bridge ports of networks with inter-container communication disabled.
pub(crate) const NO_ICC_GROUP: u32 = 0x1cc;

/// The name of our table, in the families `ip`, `ip6` and `bridge`.
pub const TABLE: &str = "engine";
/// The chain for user-defined rules. Every forwarded packet passes through it before the engine's rules.
pub const USER_CHAIN: &str = "DOCKER-USER";

/// Whether the kernel passes bridged packets through the IP firewall.
pub(crate) fn bridged_packets_are_filtered(ipv6: bool) -> bool {
    let tables = if ipv6 { "ip6tables" } else { "iptables" };
    std::fs::read_to_string(format!("/proc/sys/net/bridge/bridge-nf-call-{tables}"))
        .is_ok_and(|text| text.trim() == "1")
}

/// The whole content of the firewall, for [`Firewall::apply`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rules {
    pub networks: Vec<Network>,
    pub ports: Vec<PublishedPort>,
    pub links: Vec<Link>,
}

/// Keeps the kernel's nftables tables in sync with the engine's desired rules.
#[derive(Debug, Default)]
pub struct Firewall {
    wanted: Mutex<Wanted>,
}

#[derive(Debug, Default)]
struct Wanted {
    networks: Vec<Network>,
    sources: Vec<(String, std::net::Ipv4Addr)>,
    links: BTreeSet<Link>,
    published: Published,
    /// A bridge and a subnet that is in use behind it. External clients with an address in that subnet are masqueraded,
    /// as [`Firewall::set_shadowed`] explains.
    shadowed: Option<(String, Subnet)>,
    /// The rules in the kernel; `None` until networks were set.
    applied: Option<Vec<Chain>>,
}

impl Firewall {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces all networks, ports and links in one transaction. [`Firewall::change`] is cheaper for one container.
    pub fn apply(&self, rules: &Rules) -> Result<(), NetError> {
        let mut wanted = self.lock();
        wanted.networks.clone_from(&rules.networks);
        wanted.links = rules.links.iter().cloned().collect();
        wanted.published = Published::default();
        wanted.applied = None;
        wanted.published.add(&rules.ports);
        wanted.refresh(&Published::default(), &Published::default())
    }

    /// Writes the firewall tables for these networks, including all ports and links that have been opened so far. Does
    /// nothing if the rules are unchanged.
    pub fn set_networks(&self, networks: Vec<Network>) -> Result<(), NetError> {
        let mut wanted = self.lock();
        wanted.networks = networks;
        wanted.refresh(&Published::default(), &Published::default())
    }

    /// Sets the source address of each bridge's outgoing packets. It takes effect with the next
    /// [`Firewall::set_networks`].
    pub fn set_sources(&self, sources: Vec<(String, std::net::Ipv4Addr)>) {
        self.lock().sources = sources;
    }

    /// Removes the ports and links in `closed` and adds those in `opened`, in one transaction. Before the networks have
    /// been set, the change is only recorded and not written to the kernel.
    pub fn change(&self, closed: &Openings, opened: &Openings) -> Result<(), NetError> {
        if closed.is_empty() && opened.is_empty() {
            return Ok(());
        }
        let mut wanted = self.lock();
        for link in &closed.links {
            wanted.links.remove(link);
        }
        wanted.links.extend(opened.links.iter().cloned());
        let gone = wanted.published.remove(&closed.ports);
        let new = wanted.published.add(&opened.ports);
        if wanted.applied.is_none() {
            return Ok(());
        }
        wanted.refresh(&gone, &new)
    }

    /// Declares that a subnet, such as the ingress network's, is also in use behind a bridge. External clients with an
    /// address in that subnet are masqueraded. Otherwise replies to them would be routed into the subnet behind the
    /// bridge, and would never reach the clients.
    pub fn set_shadowed(&self, shadowed: Option<(String, Subnet)>) -> Result<(), NetError> {
        let mut wanted = self.lock();
        wanted.shadowed = shadowed;
        if wanted.applied.is_none() {
            return Ok(());
        }
        wanted.refresh(&Published::default(), &Published::default())
    }

    /// Returns the target of a UDP port of the host, if the port is published.
    #[must_use]
    pub fn leads(&self, called: SocketAddr) -> Option<SocketAddr> {
        self.lock().published.leads(called)
    }

    /// Checks that all our rules still exist. Another program may have flushed them.
    pub fn intact(&self) -> Result<bool, NetError> {
        let wanted = self.lock();
        let Some(chains) = wanted.applied.as_ref() else { return Ok(true) };
        let expected = chains.iter().map(|chain| chain.rules.len()).sum::<usize>();
        Ok(transaction::count_rules(TABLE)? == expected)
    }

    /// Restores the tables if they differ from what was last applied. Returns whether they differed.
    pub fn heal(&self) -> Result<bool, NetError> {
        if self.intact()? {
            return Ok(false);
        }
        let wanted = self.lock();
        if let Some(chains) = wanted.applied.as_ref() {
            transaction::replace(chains, &wanted.published)?;
        }
        Ok(true)
    }

    /// Removes the tables, users' chains included.
    pub fn remove(&self) -> Result<(), NetError> {
        *self.lock() = Wanted::default();
        transaction::remove(TABLE, &transaction::FAMILIES)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Wanted> {
        self.wanted.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl Wanted {
    /// Updates the kernel's tables. If the rules are unchanged, only the maps are written.
    fn refresh(&mut self, gone: &Published, new: &Published) -> Result<(), NetError> {
        let now = Circumstances {
            publishes: self.published.was_used(),
            sees_bridged: (bridged_packets_are_filtered(false), bridged_packets_are_filtered(true)),
        };
        let mut chains = rules::chains(&self.networks, &self.links, now);
        for (bridge, address) in &self.sources {
            rules::set_source(&mut chains, bridge, *address);
        }
        if let Some((bridge, subnet)) = &self.shadowed {
            rules::masquerade_clients(&mut chains, bridge, *subnet);
        }
        if self.applied.as_ref() == Some(&chains) {
            match transaction::exchange(gone, new) {
                // The maps or their contents were changed from outside.
                Err(error) => tracing::debug!(%error, "the firewall is written anew"),
                done => return done,
            }
        }
        transaction::replace(&chains, &self.published)?;
        self.applied = Some(chains);
        Ok(())
    }
}
