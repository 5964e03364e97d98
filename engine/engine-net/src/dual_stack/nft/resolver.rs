//! The rules in a container's namespace that lead DNS queries to the resolver's sockets.

use std::net::Ipv4Addr;

use super::expression::Expression::{DestinationIn, DestinationPort, Protocol, RedirectTo};
use super::rules::{Chain, Family, OUTPUT, hook};
use super::transaction;
use crate::dual_stack::{NetError, Subnet, model};

/// Not the firewall's table, which an engine inside the container writes.
const TABLE: &str = "engine-dns";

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
