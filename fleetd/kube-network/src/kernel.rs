//! Applies the decisions to the kernel. Blocking.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener, UdpSocket};

use engine_net::dual_stack::model::Protocol;
use engine_net::dual_stack::pods::peers::{Routes, Uplink};
use engine_net::dual_stack::table::{Installed, Table};
use engine_net::dual_stack::{NetError, conntrack};
use error_causes::with_causes;

use crate::flows::UdpTargets;
use crate::health::Checks;
use crate::{Objects, Settings, nodes, rules, services};

const NODES_TABLE: &str = "kube-nodes";
const SERVICES_TABLE: &str = "kube-services";

pub(crate) struct Kernel {
    settings: Settings,
    routes: Routes,
    nodes: Installed,
    services: Installed,
    /// What UDP flows were last checked against.
    udp: UdpTargets,
    /// The problems that were logged and are still there.
    problems: BTreeSet<String>,
}

impl Kernel {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            routes: Routes::default(),
            nodes: Installed::new(NODES_TABLE),
            services: Installed::new(SERVICES_TABLE),
            udp: UdpTargets::default(),
            problems: BTreeSet::new(),
        }
    }

    /// Routes and Services fail independently. Returns what health checks are to answer.
    pub(crate) fn update(&mut self, objects: &Objects) -> Checks {
        let mut problems = BTreeSet::new();
        let address = self.settings.node_address;
        let is_taken = |protocol, port| {
            let bound = match protocol {
                Protocol::Tcp => TcpListener::bind((address, port)).map(drop),
                Protocol::Udp => UdpSocket::bind((address, port)).map(drop),
            };
            bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        let proxy = services::proxy(&self.settings, objects, &is_taken, &mut problems);
        let results = [self.update_nodes(objects, &mut problems), self.update_services(&proxy)];
        problems.extend(results.iter().filter_map(|result| Some(with_causes(result.as_ref().err()?))));
        for problem in problems.difference(&self.problems) {
            tracing::warn!(%problem, "part of the node's network is not set up");
        }
        self.problems = problems;
        proxy.checks
    }

    fn update_nodes(&mut self, objects: &Objects, problems: &mut BTreeSet<String>) -> Result<(), NetError> {
        // The tunnel's port opens only behind its filter.
        install(&mut self.nodes, nodes::guard(&self.settings, &objects.nodes))?;
        let uplink = Uplink::find(self.settings.node_address)?;
        let ways = nodes::ways(&self.settings, uplink.subnet, &objects.nodes, problems);
        self.routes.set(uplink, nodes::own_range(&self.settings, &objects.nodes), &ways)
    }

    fn update_services(&mut self, proxy: &services::Proxy) -> Result<(), NetError> {
        install(&mut self.services, rules::table(&self.settings, proxy))?;
        // A segment outside the tracked window would skip the translation and be answered with a reset. The setting
        // exists only once rules have loaded connection tracking.
        let _ = std::fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1");
        let udp = UdpTargets::of(proxy);
        if udp != self.udp {
            // Only an address of this host can be bound.
            let is_local = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
            conntrack::forget(false, |flow| udp.is_stale(&self.udp, flow, &is_local))?;
            self.udp = udp;
        }
        Ok(())
    }
}

pub(crate) fn remove_tables() -> Result<(), NetError> {
    Installed::new(SERVICES_TABLE).remove()?;
    Installed::new(NODES_TABLE).remove()
}

fn install(installed: &mut Installed, table: Table) -> Result<(), NetError> {
    installed.apply(table)?;
    installed.heal()
}
