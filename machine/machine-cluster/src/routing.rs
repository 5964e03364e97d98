//! How the members of a cluster reach each other: all through a switch on this workstation, or all at their own
//! addresses (a routed cluster). The switch has no uplink, so the two cannot be mixed.

use std::net::Ipv4Addr;
use std::str::FromStr;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::cluster::Cluster;
use machine_driver::{LocalNetwork, Scope};
use machine_types::MachineName;

const USE_A_BRIDGE: &str =
    "create the local machines on a bridge or tap network that the other members reach";

/// How the members of a cluster reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Network {
    /// Through a switch on this workstation.
    Switch,
    /// At their own addresses.
    Routed,
}

impl Network {
    /// Returns the network of a cluster's present members.
    pub fn of(cluster: &Cluster) -> Self {
        if cluster.is_routed() { Self::Routed } else { Self::Switch }
    }

    /// Returns the network on which a machine meets the other members of its cluster.
    pub fn of_machine(machine: &Machine) -> Self {
        if machine.switch().is_some() { Self::Switch } else { Self::Routed }
    }

    /// Returns the network on which an existing machine would join a cluster.
    pub(crate) fn for_joining(cluster: &Cluster, machine: &Machine) -> Self {
        match machine.local_network() {
            Some(LocalNetwork::Isolated | LocalNetwork::Switch) => Self::Switch,
            Some(LocalNetwork::Lan) if !cluster.members.is_empty() => Self::of(cluster),
            _ => Self::Routed,
        }
    }

    /// Returns whether rmachine chooses the members' addresses. They are then known before a machine boots, and never
    /// change.
    pub fn assigns_addresses(self) -> bool {
        match self {
            Self::Switch => true,
            Self::Routed => false,
        }
    }

    /// Returns whether other computers, such as new members or a colleague's workstation, can reach this network.
    pub fn is_reachable(self) -> bool {
        match self {
            Self::Switch => false,
            Self::Routed => true,
        }
    }

    /// Fails unless the network [is reachable](Self::is_reachable).
    pub fn require_reachable(self, cluster: &MachineName) -> Result<(), Failure> {
        if self.is_reachable() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "cluster `{cluster}` is on this workstation's private switch, which no other computer reaches"
        )))
    }
}

/// The value of `--cluster-address`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerAddress {
    #[default]
    Public,
    Private,
    Fixed(Ipv4Addr),
}

impl FromStr for PeerAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "public" => Ok(Self::Public),
            "private" => Ok(Self::Private),
            _ => text.parse().map(Self::Fixed).map_err(|_| "use public, private or an IPv4 address"),
        }
    }
}

impl PeerAddress {
    pub fn check_count(self, machines: usize) -> Result<(), Failure> {
        if matches!(self, Self::Fixed(_)) && machines > 1 {
            return Err(Failure::new("several machines cannot share one cluster address")
                .hint("use `public` or `private`, or add one machine at a time"));
        }
        Ok(())
    }

    /// Resolves this choice of address to the IPv4 address of a running machine.
    pub(crate) fn of(self, machine: &Machine) -> Result<Ipv4Addr, Failure> {
        let (kind, address) = match (self, machine.kind.hypervisor()) {
            (Self::Fixed(address), _) => return Ok(address),
            (_, Some(local)) => ("bridged", local.lan_address(&machine.place).map(|it| it.to_string())),
            (Self::Public, None) => ("public", machine.driver.address()),
            (Self::Private, None) => ("private", machine.driver.private_address()),
        };
        address.and_then(|address| address.parse().ok()).ok_or_else(|| {
            Failure::new(format!("the driver knows no {kind} IPv4 address of `{}`", machine.record.name))
                .hint("name the address with `--cluster-address`")
        })
    }
}

/// Returns the `--cluster-address` to use for a joining machine: `flag` if it is given, or else the machine's address
/// on the cluster's private network. Returns `None` if there is no flag and the cluster does not use such a network.
/// Fails if the machine would not be on the same private network as the members, because it could not reach them.
pub fn address_in(
    context: &Context,
    cluster: &Cluster,
    machine: &Machine,
    flag: Option<PeerAddress>,
) -> Result<Option<PeerAddress>, Failure> {
    let name = &machine.record.name;
    let is_in_network = machine.driver.cluster_network().is_some();
    let private_at = cluster.others(name).find_map(|(other, member)| {
        let other = crate::firewall::load(context, other).ok()?;
        other.driver.cluster_network()?;
        (other.driver.private_address()? == member.address.to_string()).then_some(other.record.driver_name)
    });
    let has_other_network =
        private_at.is_none() && cluster.others(name).any(|(_, it)| it.address.is_private());
    if is_in_network && has_other_network && matches!(flag, None | Some(PeerAddress::Private)) {
        let message = format!(
            "cluster `{}` uses another private network than the one that `{name}` gets",
            cluster.name
        );
        let hint = format!("create it with `--{}-no-cluster-network`", machine.record.driver_name);
        return Err(Failure::new(message).hint(hint));
    }
    if flag.is_some() {
        return Ok(flag);
    }
    match private_at {
        None if crate::vpc::has_only_private_neighbours(context, cluster, machine) => {
            Ok(Some(PeerAddress::Private))
        }
        None => Ok((is_in_network && cluster.others(name).next().is_none()).then_some(PeerAddress::Private)),
        Some(driver) if is_in_network && driver == machine.record.driver_name => {
            Ok(Some(PeerAddress::Private))
        }
        Some(driver) => {
            let cluster = &cluster.name;
            Err(Failure::new(format!("cluster `{cluster}` uses its private network at {driver}, which `{name}` is not in"))
                .hint(format!(
                    "add machines with `rmachine create -d {driver} --cluster {cluster}`; if this one has a route to that \
                     network, admit it with `rmachine cluster port add`, and name its `--cluster-address`"
                )))
        }
    }
}

/// Fails unless the machine and the cluster's members can reach each other.
pub fn check(cluster: &Cluster, machine: &Machine, on_switch: bool) -> Result<(), Failure> {
    check_on(cluster, machine, if on_switch { Network::Switch } else { Network::Routed })
}

/// Fails unless the machine and the cluster's members can reach each other on this network.
pub fn check_on(cluster: &Cluster, machine: &Machine, network: Network) -> Result<(), Failure> {
    let name = &machine.record.name;
    let driver = machine.kind.info();
    if network.assigns_addresses() {
        return require_switch(cluster);
    }
    if driver.scope == Scope::Record {
        return Err(Failure::new(format!("machines of the driver `{}` cannot be in a cluster", driver.name))
            .hint("a member needs rmachine's daemons: use a driver that installs them"));
    }
    if let Some(own) = machine.driver.cluster_network().filter(|own| **own != cluster.name) {
        return Err(Failure::new(format!(
            "`{name}` is in the network and behind the firewall of cluster `{own}`"
        ))
        .hint(format!("create another machine with `--cluster {}`", cluster.name)));
    }
    if machine.local_network() == Some(LocalNetwork::Isolated) {
        return Err(Failure::new(format!("no other machine could reach `{name}` on that network"))
            .hint("leave out the network flag, or choose a bridge or tap"));
    }
    if cluster.members.is_empty() {
        return Ok(());
    }
    Network::of(cluster).require_reachable(&cluster.name).map_err(|failure| failure.hint(USE_A_BRIDGE))
}

pub fn require_switch(cluster: &Cluster) -> Result<(), Failure> {
    if !Network::of(cluster).assigns_addresses() {
        let message =
            format!("cluster `{}` has no switch: its members use their own addresses", cluster.name);
        return Err(Failure::new(message).hint(USE_A_BRIDGE));
    }
    Ok(())
}
