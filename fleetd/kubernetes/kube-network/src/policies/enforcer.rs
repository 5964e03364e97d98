//! Compiles the policies and writes them to the kernel. These calls block.

use std::net::{IpAddr, SocketAddrV4};

use engine_net::dual_stack::NetError;
use engine_net::dual_stack::pods::SourceFilter;
use engine_net::dual_stack::pods::gate::{Claim, Gate};
use engine_net::dual_stack::table::{Installed, Table};
use error_causes::with_causes;
use kube_client::Snapshot;
use kube_policy::{Cluster, Node, Policy};

use super::{Objects, Outcome, Watched, table};
use crate::{Agent, Subnet};

const TABLE: &str = "kube-policy";
/// The temporary table that filters while the main table is replaced as a whole.
const INTERIM_TABLE: &str = "kube-policy-interim";
const FILTERS_BRIDGES: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// What the kernel's rules were compiled from.
pub(super) struct Applied {
    pub(super) policies: Snapshot<Watched<Policy>>,
    /// The pods whose rules are installed, or `None` if there are no rules at all.
    pub(super) claims: Option<Vec<Claim>>,
}

pub(super) struct Enforcer {
    agent: Agent,
    state: State,
    sources: SourceFilter,
}

enum State {
    /// It is not known which rules are installed, because an earlier process may have left some behind.
    Unknown,
    Absent,
    Present(Installed),
}

impl Enforcer {
    pub(super) fn new(agent: Agent) -> Self {
        Self { agent, state: State::Unknown, sources: SourceFilter::default() }
    }

    /// Compiles and installs the policies. If the objects that this needs have not all arrived from the API server yet,
    /// returns `None` and leaves the rules unchanged.
    pub(super) fn update(&mut self, objects: Objects) -> Option<Outcome> {
        let claims = if !objects.policies.is_synced() {
            return None;
        } else if objects.policies.iter().next().is_none() {
            self.clear().map(|()| None).map_err(|error| with_causes(&error))
        } else if objects.pods.is_synced() && objects.namespaces.is_synced() {
            self.enforce(&objects, objects.own_range?).map(Some)
        } else {
            return None;
        };
        Some(claims.map(|claims| Applied { policies: objects.policies, claims }))
    }

    fn clear(&mut self) -> Result<(), NetError> {
        if !matches!(self.state, State::Absent) {
            remove_tables()?;
            self.state = State::Absent;
        }
        Ok(())
    }

    fn enforce(&mut self, objects: &Objects, range: Subnet) -> Result<Vec<Claim>, String> {
        let Agent { settings, exec_root, dns_service, .. } = &self.agent;
        let (IpAddr::V4(first), IpAddr::V4(last)) = (range.address(), range.last()) else {
            return Err(format!("the node's pod range {range} is not IPv4"));
        };
        let mut claims = Gate::new(exec_root).claims().map_err(|error| with_causes(&error))?;
        let addresses = claims.iter().map(|claim| claim.address).collect();
        self.sources.apply(addresses).map_err(|error| with_causes(&error))?;
        let dns_listener = SocketAddrV4::new(settings.node_address, settings.dns_port);
        let mut node = Node::new(first..=last, *dns_service, dns_listener);
        for claim in &claims {
            node.add_sandbox(claim.address, &claim.namespace, &claim.uid);
        }
        let mut cluster = Cluster::default();
        cluster.policies = objects.policies.iter().map(|it| &it.object).collect();
        cluster.pods = objects.pods.iter().map(|it| &it.object).collect();
        cluster.namespaces = objects.namespaces.iter().map(|it| &it.object).collect();

        let filter = kube_policy::compile(&cluster, &node);
        claims.retain(|claim| !filter.unknown.contains(&claim.address));
        let isolates_pods = !filter.chains.is_empty();
        self.install(table::of(filter, range)).map_err(|error| with_causes(&error))?;
        if isolates_pods && !std::fs::read_to_string(FILTERS_BRIDGES).is_ok_and(|text| text.trim() == "1") {
            std::fs::write(FILTERS_BRIDGES, "1").map_err(|error| {
                format!("traffic within the node is not filtered; load the module br_netfilter ({FILTERS_BRIDGES}: {error})")
            })?;
        }
        Ok(claims)
    }

    fn install(&mut self, table: Table) -> Result<(), NetError> {
        if let State::Present(installed) = &mut self.state {
            installed.apply(table)?;
            return installed.heal();
        }
        self.state = State::Unknown;
        // The interim table filters during the replacement. Otherwise a packet could pass the new hooks before they are
        // active, and reach the old hooks after they are gone.
        let mut interim = Installed::new(INTERIM_TABLE);
        let mut installed = Installed::new(TABLE);
        interim.apply(table.clone())?;
        installed.apply(table)?;
        interim.remove()?;
        self.state = State::Present(installed);
        Ok(())
    }
}

pub(crate) fn remove_tables() -> Result<(), NetError> {
    SourceFilter::remove()?;
    Installed::new(INTERIM_TABLE).remove()?;
    Installed::new(TABLE).remove()
}
