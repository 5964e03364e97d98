//! Applies the network configuration to the kernel. These calls block.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddrV4, TcpListener, UdpSocket};

use engine_net::dual_stack::model::Protocol;
use engine_net::dual_stack::pods::encryption::{self, Tunnel};
use engine_net::dual_stack::pods::gate::Gate;
use engine_net::dual_stack::pods::peers::{Routes, Uplink, Way};
use engine_net::dual_stack::table::{Installed, Table};
use engine_net::dual_stack::{NetError, conntrack};
use error_causes::with_causes;
use kube_core::annotations::{BLOCKED_PORTS, NETWORK_ERROR, PUBLIC_KEY};

use crate::flows::UdpTargets;
use crate::health::Checks;
use crate::report::Report;
use crate::{Objects, Settings, nodes, policies, rules, services};

const NODES_TABLE: &str = "kube-nodes";
const SERVICES_TABLE: &str = "kube-services";

pub(crate) struct Kernel {
    settings: Settings,
    pub(crate) encrypt: bool,
    /// The gate through which the engine admits new pods to the network. Its records (claims) show which pod has which
    /// host port.
    pub(crate) gate: Option<Gate>,
    report: Report,
    tunnel: Tunnel,
    routes: Routes,
    nodes: Installed,
    services: Installed,
    /// The targets that UDP flows were last checked against.
    udp: UdpTargets,
    /// The problems that were logged and are still there.
    problems: BTreeSet<String>,
}

impl Kernel {
    pub(crate) fn new(settings: Settings, report: Report) -> Self {
        Self {
            settings,
            encrypt: false,
            gate: None,
            report,
            tunnel: Tunnel::default(),
            routes: Routes::default(),
            nodes: Installed::new(NODES_TABLE),
            services: Installed::new(SERVICES_TABLE),
            udp: UdpTargets::default(),
            problems: BTreeSet::new(),
        }
    }

    /// Applies routes and Services. A failure of one does not prevent the other. Returns the values that the health
    /// check ports must report.
    pub(crate) fn update(&mut self, objects: &Objects) -> Checks {
        let mut problems = BTreeSet::new();
        let listener = |protocol, port| self.listener(protocol, port);
        let proxy = services::proxy(&self.settings, objects, &listener, &mut problems);
        let results = [self.update_nodes(objects, &mut problems), self.update_services(&proxy)];
        let errors: Vec<_> = results.iter().filter_map(|it| Some(with_causes(it.as_ref().err()?))).collect();
        self.report.set(NETWORK_ERROR, &errors.join("; "));
        self.report.set(BLOCKED_PORTS, &proxy.blocked.join(","));
        problems.extend(errors);
        for problem in problems.difference(&self.problems) {
            tracing::warn!(%problem, "part of the node's network is not set up");
        }
        self.problems = problems;
        proxy.checks
    }

    /// Returns the address of the listener on a port of this node, or `None` if the port is free. The listener is
    /// either a pod that has the port as its `hostPort`, or the node itself.
    fn listener(&self, protocol: Protocol, port: u16) -> Option<SocketAddrV4> {
        let own = SocketAddrV4::new(self.settings.node_address, port);
        let bound = match protocol {
            Protocol::Tcp => TcpListener::bind(own).map(drop),
            Protocol::Udp => UdpSocket::bind(own).map(drop),
        };
        bound.err().filter(|error| error.kind() == ErrorKind::AddrInUse)?;
        let claims = self.gate.as_ref().and_then(|gate| gate.claims().ok()).unwrap_or_default();
        let pod = claims.iter().find_map(|claim| {
            let found = claim.ports.iter().find(|it| (it.protocol, it.host_port) == (protocol, port))?;
            Some(SocketAddrV4::new(claim.address, found.container_port))
        });
        Some(pod.unwrap_or(own))
    }

    fn update_nodes(&mut self, objects: &Objects, problems: &mut BTreeSet<String>) -> Result<(), NetError> {
        // Install the filter before the tunnel's port is opened.
        install(&mut self.nodes, nodes::guard(&self.settings, &objects.nodes, self.encrypt))?;
        let uplink = Uplink::find(self.settings.node_address)?;
        let ways = nodes::ways(&self.settings, uplink.subnet, &objects.nodes, problems);
        let own = nodes::own_range(&self.settings, &objects.nodes);
        if !self.encrypt {
            self.report.set(PUBLIC_KEY, "");
            return self.routes.set(uplink, own, &ways).and(encryption::remove());
        }
        let peers = nodes::peers(&ways, &objects.nodes, problems);
        let tunnel = own.map(|own| self.tunnel.set(uplink, own, peers)).transpose();
        // Without the tunnel device, traffic that should be encrypted is not sent at all.
        let mut entrance = Way::Unreachable;
        if let Ok(Some((key, way))) = tunnel {
            self.report.set(PUBLIC_KEY, &hex::encode(key));
            entrance = way;
        }
        tunnel.and(self.routes.set(uplink, own, &nodes::diverted(ways, entrance)))
    }

    fn update_services(&mut self, proxy: &services::Proxy) -> Result<(), NetError> {
        install(&mut self.services, rules::table(&self.settings, proxy))?;
        // A segment outside the tracked window would skip the translation and be answered with a reset. The setting
        // exists only once rules have loaded connection tracking.
        let _ = std::fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1");
        raise_connection_limit();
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

/// Raises the conntrack limit to kube-proxy's default. The kernel's default depends on the amount of memory, and is too
/// low for a small node with many pods.
fn raise_connection_limit() {
    const SETTING: &str = "/proc/sys/net/netfilter/nf_conntrack_max";
    const MINIMUM: usize = 131_072;
    const PER_CPU: usize = 32_768;
    let desired = MINIMUM.max(PER_CPU * std::thread::available_parallelism().map_or(1, usize::from));
    let current = std::fs::read_to_string(SETTING).ok().and_then(|text| text.trim().parse().ok());
    // 0 is no limit.
    if current.is_some_and(|current| (1..desired).contains(&current)) {
        // Ignore errors: in a container the setting is read-only, and the host chooses the limit.
        let _ = std::fs::write(SETTING, desired.to_string());
    }
}

pub(crate) fn remove_tables() -> Result<(), NetError> {
    policies::remove_tables()?;
    Installed::new(SERVICES_TABLE).remove()?;
    Installed::new(NODES_TABLE).remove()
}

fn install(installed: &mut Installed, table: Table) -> Result<(), NetError> {
    installed.apply(table)?;
    installed.heal()
}
