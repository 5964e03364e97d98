//! Decides which tracked UDP flows must be deleted. This module does no I/O.
//!
//! A flow keeps its NAT translation for as long as packets arrive. So a client that keeps sending would stay stuck on
//! an endpoint that is gone, or on the node itself if the flow began before the Service existed. TCP needs no such
//! cleanup, because its clients get an error and connect again.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};

use engine_net::dual_stack::conntrack::Connection;
use engine_net::dual_stack::model::Protocol;

use crate::services::{Frontend, Proxy};

/// For each UDP frontend, the endpoints that existing flows may keep using.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct UdpTargets {
    by_frontend: BTreeMap<Frontend, Vec<SocketAddrV4>>,
}

impl UdpTargets {
    pub(crate) fn of(proxy: &Proxy) -> Self {
        let mut all = BTreeMap::new();
        for port in proxy.ports.iter().filter(|port| port.protocol == Protocol::Udp) {
            all.extend(port.frontends.iter().map(|(frontend, _)| (*frontend, port.serving.clone())));
        }
        Self { by_frontend: all }
    }

    /// Returns whether a flow's conntrack entry is outdated. `before` holds the previous targets, and is used to find
    /// removed frontends. `is_local` recognises the node's addresses.
    pub(crate) fn is_stale(
        &self,
        before: &Self,
        flow: &Connection,
        is_local: &dyn Fn(IpAddr) -> bool,
    ) -> bool {
        let (SocketAddr::V4(called), SocketAddr::V4(server)) = (flow.called, flow.server) else {
            return false;
        };
        let leads_there = |targets: &Self| {
            let at = |address| targets.by_frontend.get(&Frontend { address, port: called.port() });
            let on_node = || {
                let serving = at(None)?;
                let is_node_address = !called.ip().is_loopback() && is_local(flow.called.ip());
                if is_node_address { Some(serving) } else { None }
            };
            at(Some(*called.ip())).or_else(on_node).map(|serving| serving.contains(&server))
        };
        match leads_there(self) {
            Some(is_right) => !is_right,
            None => leads_there(before) == Some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flows_follow_their_service_and_others_are_left_alone() {
        let frontends = [Some([10, 96, 0, 10].into()), None].map(|address| Frontend { address, port: 53 });
        let now = UdpTargets {
            by_frontend: frontends.map(|it| (it, vec!["10.244.0.2:53".parse().unwrap()])).into(),
        };
        let is_stale = |now: &UdpTargets, before: &UdpTargets, called: &str, server: &str| {
            let [client, called, server] = ["10.244.0.9:999", called, server].map(|it| it.parse().unwrap());
            now.is_stale(before, &Connection { client, called, server }, &|ip| {
                ip == IpAddr::from([192, 0, 2, 1])
            })
        };
        let none = UdpTargets::default();
        assert!(!is_stale(&now, &none, "10.96.0.10:53", "10.244.0.2:53"));
        assert!(is_stale(&now, &none, "10.96.0.10:53", "10.244.0.3:53"), "the endpoint is gone");
        assert!(is_stale(&now, &none, "192.0.2.1:53", "192.0.2.1:53"), "it began before the Service");
        assert!(!is_stale(&now, &none, "192.0.2.7:53", "192.0.2.7:53"), "another host's port");
        assert!(is_stale(&none, &now, "10.96.0.10:53", "10.244.0.2:53"), "the Service is gone");
    }
}
