//! Predicts whether rules keep a client from opening a TCP connection to the host, so that a config that would lock its
//! owner out can be refused.
//!
//! Some conditions, such as a rate limit or the name of a network card, cannot be known in advance. Both of their
//! outcomes are followed, and a connection counts as blocked only if no path accepts it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crate::matches::{STATE, TCP_FLAGS};
use crate::rule::{INPUT_NAME, PROTOCOL};
use crate::values::TCP;
use crate::{Field, Ruleset, Step, Table};

const NEW: u32 = 8;
const SYN: u8 = 2;

impl Ruleset {
    /// Returns whether the chain `INPUT` of the table `filter` is certain to drop or reject a new connection.
    #[must_use]
    pub fn blocks(&self, client: IpAddr, server: SocketAddr) -> bool {
        let steps =
            self.tables.iter().flat_map(|it| &it.chains).flat_map(|it| &it.rules).flat_map(|it| &it.variants);
        let may_redirect =
            steps.flatten().any(|step| matches!(step, Step::Redirect(_) | Step::Nat { source: false, .. }));
        let Some(table) = self.tables.iter().find(|table| table.name == "filter") else { return false };
        if may_redirect || client.is_ipv6() != self.ipv6 {
            return false;
        }
        let outcomes = Walk { table, client, server, known: BTreeMap::new() }.chain("INPUT");
        let drops = table.chains.iter().any(|chain| chain.name == "INPUT" && chain.drops);
        !outcomes.accepts && (drops || !outcomes.returns)
    }
}

/// What a chain may do with the packet, apart from dropping it.
#[derive(Clone, Copy, Default)]
struct Outcomes {
    accepts: bool,
    returns: bool,
}

/// The way of a connection's first packet through a table.
struct Walk<'a> {
    table: &'a Table,
    client: IpAddr,
    server: SocketAddr,
    known: BTreeMap<&'a str, Outcomes>,
}

impl<'a> Walk<'a> {
    fn chain(&mut self, name: &'a str) -> Outcomes {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        let chains = self.table.chains.iter().filter(|chain| chain.name == name);
        let mut outcomes = Outcomes::default();
        let mut reaches_end = true;
        for steps in chains.flat_map(|chain| &chain.rules).flat_map(|rule| &rule.variants) {
            let conditions = Vec::from_iter(steps.iter().map(|step| self.holds(step)));
            if conditions.contains(&Some(false)) {
                continue;
            }
            let (effect, continues) = match steps.last() {
                Some(Step::Accept) => (Outcomes { accepts: true, returns: false }, false),
                Some(Step::Return) => (Outcomes { accepts: false, returns: true }, false),
                Some(Step::Drop | Step::Reject(_)) => (Outcomes::default(), false),
                Some(Step::Goto(other)) => (self.chain(other), false),
                Some(Step::Jump(other)) => {
                    let inner = self.chain(other);
                    (Outcomes { returns: false, ..inner }, inner.returns)
                }
                _ => continue,
            };
            outcomes.accepts |= effect.accepts;
            outcomes.returns |= effect.returns;
            if !continues && !conditions.contains(&None) {
                reaches_end = false;
                break;
            }
        }
        outcomes.returns |= reaches_end;
        self.known.insert(name, outcomes);
        outcomes
    }

    /// Returns whether the packet passes a step, or `None` if that is unknown.
    fn holds(&self, step: &Step) -> Option<bool> {
        let (field, mask, low, high, negated) = match step {
            Step::Test { field, mask, low, high, negated } => (*field, mask, low, high, *negated),
            Step::Limit { .. } | Step::Recent { .. } => return None,
            _ => return Some(true),
        };
        let octets = |address: IpAddr| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        let mut value = match (field, self.client.is_ipv6()) {
            (INPUT_NAME, _) if low == b"lo\0" => return Some(negated),
            (PROTOCOL, _) => vec![TCP],
            (STATE, _) => NEW.to_ne_bytes().to_vec(),
            (TCP_FLAGS, _) => vec![SYN],
            (Field::Transport(2), _) => self.server.port().to_be_bytes().to_vec(),
            (Field::Network(12), false) | (Field::Network(8), true) => octets(self.client),
            (Field::Network(16), false) | (Field::Network(24), true) => octets(self.server.ip()),
            _ => return None,
        };
        value.truncate(low.len());
        value.iter_mut().zip(mask.iter().flatten()).for_each(|(byte, mask)| *byte &= mask);
        Some((*low <= value && value <= *high) != negated)
    }
}
