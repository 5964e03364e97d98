//! The load balancer of an overlay network: rules and maps in that network's own namespace.
//!
//! Each service has a map from `0..n` to its backends, and new connections take the entries in turn. The connections
//! are masqueraded, so that replies return through this machine. Existing connections keep their backend.

use std::net::Ipv4Addr;

use super::expression::Expression::{self, *};
use super::published::Element;
use super::rules::{Chain, FORWARD, Family, POSTROUTING, PREROUTING, hook};
use super::transaction::{self, ADDRESS, NEW_ELEMENTS, NUMBER, Shape};
use crate::dual_stack::netlink::Message;
use crate::dual_stack::overlay::{Service, UPLINK};
use crate::dual_stack::{NetError, Subnet};

/// Replaces the balancer of the calling thread's namespace in one transaction.
pub(crate) fn replace(services: &[Service]) -> Result<(), NetError> {
    let mut batch = vec![transaction::new_table(Family::Ip)];
    for service in services {
        let entry = |(index, backend): (u32, &Ipv4Addr)| Element {
            key: index.to_ne_bytes().to_vec(),
            value: backend.octets().to_vec(),
        };
        let shape = Shape { key: (NUMBER, 4), value: Some((ADDRESS, 4)) };
        batch.extend(write_set(
            Family::Ip,
            &map_name(service),
            shape,
            (0..).zip(&service.backends).map(entry),
        ));
    }
    let chain = |name, hook, rules| Chain { family: Family::Ip, name, hook, rules };
    let chains = [
        chain("balance", hook("nat", PREROUTING, -100), services.iter().flat_map(rules).collect()),
        chain("forward", hook("filter", FORWARD, 0), vec![vec![Redirected, Accept], vec![Drop]]),
        chain("postrouting", hook("nat", POSTROUTING, 100), vec![vec![Redirected, Masquerade]]),
    ];
    batch.extend(transaction::write_chains(chains.iter()));
    let used: Vec<String> = services.iter().map(map_name).collect();
    let unused = transaction::set_names(Family::Ip)?.into_iter().filter(|name| !used.contains(name));
    batch.extend(unused.map(|name| transaction::delete_set(Family::Ip, &name)));
    transaction::commit(batch)
}

/// Stops the overlay's containers from reaching each other. The bridge forwards an IPv4 packet only if its source or
/// destination is one of `balancers`.
pub(crate) fn isolate(balancers: &[Ipv4Addr]) -> Result<(), NetError> {
    const SET: &str = "balancers";
    let family = Family::Bridge;
    let members =
        balancers.iter().map(|address| Element { key: address.octets().to_vec(), value: Vec::new() });
    let rules = vec![
        vec![Carries(Family::Ip), SourceInSet(SET), Accept],
        vec![Carries(Family::Ip), DestinationInSet(SET), Accept],
        vec![Carries(Family::Ip), Drop],
    ];
    let mut batch = vec![transaction::new_table(family)];
    batch.extend(write_set(family, SET, Shape { key: (ADDRESS, 4), value: None }, members));
    let chain = Chain { family, name: "forward", hook: hook("filter", FORWARD, 0), rules };
    batch.extend(transaction::write_chains([chain].iter()));
    transaction::commit(batch)
}

fn write_set(
    family: Family,
    name: &str,
    shape: Shape,
    elements: impl Iterator<Item = Element>,
) -> Vec<Message> {
    let mut batch = transaction::empty_set(family, name, shape).to_vec();
    batch.extend(transaction::change_set(
        super::TABLE,
        NEW_ELEMENTS,
        family,
        name,
        &elements.collect::<Vec<_>>(),
    ));
    batch
}

fn map_name(service: &Service) -> String {
    format!("service-{}", service.id)
}

/// Returns the rules of a service. A service without backends has no rules, so its clients reach the overlay's own
/// namespace, which refuses them at once.
fn rules(service: &Service) -> Vec<Vec<Expression>> {
    let Some(&first) = service.backends.first() else { return Vec::new() };
    let by_address =
        service.address.map(|address| (vec![DestinationIn(Subnet::new(address, 32), true)], None));
    let by_port = service.ports.iter().map(|port| {
        let matches =
            vec![InputIs(UPLINK.into(), true), Protocol(port.protocol), DestinationPort(port.published)];
        (matches, Some(port.target))
    });
    let count = service.backends.len() as u32;
    let pair = |(matches, port): (Vec<Expression>, Option<u16>)| {
        // A packet that is evaluated during a commit can meet the old rule with the new, shorter map. The
        // second rule catches it.
        [RoundRobin { map: map_name(service), count, port }, RedirectTo(first, port)]
            .map(|action| [matches.clone(), vec![action]].concat())
    };
    by_address.into_iter().chain(by_port).flat_map(pair).collect()
}
