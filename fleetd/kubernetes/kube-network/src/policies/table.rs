//! Translates a compiled filter into the nftables table `kube-policy`. This module does no I/O.
//!
//! Egress and ingress have separate hooks, so that a packet accepted by one hook must still pass the other. The node's
//! own packets pass through neither hook, so kubelet's probes always arrive.

use std::net::Ipv4Addr;

use engine_net::dual_stack::pods::BRIDGE;
use engine_net::dual_stack::table::Statement::{self, *};
use engine_net::dual_stack::table::{Hook, Key, Member, Rule, Set, Table};
use kube_policy::{Condition, End, Filter, Verdict};

use crate::Subnet;

pub(super) fn of(filter: Filter, own_range: Subnet) -> Table {
    let mut table = Table::default();
    let dispatch = |key, map: &str| vec![vec![Established, Accept], vec![Dispatch(key, map.into())]];
    let mut ingress = dispatch(Key::Destination, "servers");
    if !filter.ingress.is_empty() {
        // Drop multicasts and broadcasts, which would reach isolated pods without being addressed to them.
        let groups = [Subnet::new(Ipv4Addr::new(224, 0, 0, 0), 3), Subnet::new(own_range.last(), 32)];
        ingress.extend(groups.map(|group| vec![OutputIs(BRIDGE, true), DestinationIn(group, true), Drop]));
    }
    table.chain("to-pods", Some(Hook::Forward), ingress);
    table.chain("from-pods", Some(Hook::Forward), dispatch(Key::Source, "clients"));
    table.chain("from-pods-to-node", Some(Hook::Input), dispatch(Key::Source, "clients"));

    for (name, key, chains) in
        [("servers", Key::Destination, filter.ingress), ("clients", Key::Source, filter.egress)]
    {
        let map = chains.into_iter().map(|(address, chain)| (Member::Address(address), chain));
        table.sets.insert(name.into(), Set::Map(key, map.collect()));
    }
    for (name, addresses) in filter.sets {
        table
            .sets
            .insert(name, Set::Members(Key::Source, addresses.into_iter().map(Member::Address).collect()));
    }
    for (name, rules) in filter.chains {
        table.chain(&name, None, rules.into_iter().map(rule).collect());
    }
    table
}

fn rule((conditions, verdict): kube_policy::Rule) -> Rule {
    let action = match verdict {
        Verdict::Accept => Accept,
        Verdict::Drop => Drop,
        Verdict::Jump(chain) => Jump(chain),
        other => unreachable!("{other:?} has no statement"),
    };
    conditions.into_iter().map(statement).chain([action]).collect()
}

fn statement(condition: Condition) -> Statement {
    match condition {
        Condition::Between(End::Source, range) => SourceBetween(range),
        Condition::Between(End::Destination, range) => DestinationBetween(range),
        Condition::InSet(End::Source, set) => InSet(Key::Source, set),
        Condition::InSet(End::Destination, set) => InSet(Key::Destination, set),
        Condition::Ports(protocol, ports) => PortBetween(protocol, ports),
        other => unreachable!("{other:?} has no statement"),
    }
}
