//! Installs the rules that redirect DNS queries to the resolver's sockets, in a container's namespace or on the host.
//!
//! The resolver binds free ports and port 53 is redirected to them, so a container may run its own name server.

use std::net::Ipv4Addr;

use super::expression::Expression::{
    Accept, DestinationIn, DestinationPort, Drop, InputIsBridge, Protocol, RedirectTo, Redirected,
};
use super::rules::{Chain, Family, INPUT, OUTPUT, PREROUTING, hook};
use super::transaction;
use crate::dual_stack::netlink::Socket;
use crate::dual_stack::{Interception, NetError, Subnet, model};

/// The name of the resolver's table inside a container. It differs from the name of the firewall's table, because an
/// engine running inside the container would overwrite a table of that name.
const TABLE: &str = "engine-dns";

/// The name of the table on the host. It differs from `TABLE`, because an outer engine writes `TABLE` if this engine
/// runs in a container.
const HOST_TABLE: &str = "engine-dns-host";

/// Redirects `port` of `address` to another port for each protocol, in the calling thread's namespace.
pub(crate) fn redirect(
    (address, port): (Ipv4Addr, u16),
    targets: [(model::Protocol, u16); 2],
) -> Result<(), NetError> {
    let rule = |(protocol, target)| {
        let to = DestinationIn(Subnet::new(address, 32), true);
        vec![to, Protocol(protocol), DestinationPort(port), RedirectTo(address, Some(target))]
    };
    let rules = targets.map(rule).into();
    let chain = Chain { family: Family::Ip, name: "output", hook: hook("nat", OUTPUT, -100), rules };
    let mut batch = vec![transaction::new_table_named(TABLE, Family::Ip)];
    batch.extend(transaction::write_chains_in(TABLE, [chain].iter()));
    transaction::commit(batch)
}

/// Redirects the queries for a name server to local ports, for as long as the returned socket is open. The rules admit
/// only this host and its containers. Otherwise a neighbouring host could use the resolver by making this host its
/// gateway to `addresses.server` or `addresses.local`.
pub(crate) fn intercept(
    addresses: Interception,
    targets: [(model::Protocol, u16); 2],
) -> Result<Socket, NetError> {
    let Interception { server, local, bypass } = addresses;
    let rule = |address, protocol, action| {
        vec![DestinationIn(Subnet::new(address, 32), true), Protocol(protocol), DestinationPort(53), action]
    };
    let inward = targets.map(|(protocol, port)| rule(server, protocol, RedirectTo(local, Some(port))));
    // A connection is translated only once, so the `inward` rules do not redirect these queries back.
    let outward = targets.map(|(protocol, _)| rule(bypass, protocol, RedirectTo(server, None)));
    let of_containers = inward.iter().map(|rule| [&[InputIsBridge], &rule[..]].concat()).collect();
    let guard = targets.into_iter().flat_map(|(protocol, port)| {
        let to = [DestinationIn(Subnet::new(local, 32), true), Protocol(protocol), DestinationPort(port)];
        [[&to[..], &[Redirected, Accept]].concat(), [&to[..], &[Drop]].concat()]
    });
    let chain =
        |name, number, rules| Chain { family: Family::Ip, name, hook: hook("nat", number, -110), rules };
    let chains = [
        chain("prerouting", PREROUTING, of_containers),
        chain("output", OUTPUT, [inward, outward].concat()),
        Chain { family: Family::Ip, name: "input", hook: hook("filter", INPUT, 0), rules: guard.collect() },
    ];
    transaction::commit_owned(HOST_TABLE, Family::Ip, transaction::write_chains_in(HOST_TABLE, chains.iter()))
}
