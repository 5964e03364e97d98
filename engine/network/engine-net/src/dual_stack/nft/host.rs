//! Loads the host's own firewall from a file in `iptables-save` format.
//!
//! Each table in the file becomes a table `host-NAME`, separate from the engine's table. A packet must pass both, so
//! neither can flush or overrule the other.
//!
//! Files in this format rely on some rules that they do not contain. This module adds those rules to `filter`:
//!
//! - The jump to `DOCKER-USER`.
//! - An exception to the `FORWARD` policy for the engine's bridges.
//! - Exceptions for two kinds of traffic that never pass through `INPUT` on other systems: DHCPv4, and the containers'
//!   DNS queries that the engine redirects to this host.

use iptables_rules::{Chain, Field, Ruleset, Step, Table, USER_CHAIN};

use super::expression::steps;
use super::rules::{FORWARD, Family, Hook, INPUT, OUTPUT, POSTROUTING};
use super::transaction::{NEW_RULE, about_in, commit, delete_table, new_chain, new_table_named};
use crate::dual_stack::error::NetError;
use crate::dual_stack::netlink::{APPEND, CREATE, Message};
use crate::dual_stack::pods;

const INPUT_NAME: Field = Field::Meta(6);
const OUTPUT_NAME: Field = Field::Meta(7);

/// Atomically replaces the tables that the file defines.
pub fn load_host_firewall(ruleset: &Ruleset) -> Result<(), NetError> {
    let family = if ruleset.ipv6 { Family::Ip6 } else { Family::Ip };
    commit(ruleset.tables.iter().flat_map(|table| replace(table, family)).collect())
}

fn replace(table: &Table, family: Family) -> Vec<Message> {
    const POLICY: u16 = 5;
    let name = format!("host-{}", table.name);
    // Create the table first, because deleting a missing table would fail.
    let mut batch =
        vec![new_table_named(&name, family), delete_table(&name, family), new_table_named(&name, family)];
    let mut rules = Vec::new();
    for chain in &table.chains {
        let own = rules_of(table, chain, family);
        if chain.hook.is_some() && own.is_empty() && !chain.drops {
            continue;
        }
        let mut message = new_chain(&name, family, &chain.name, chain.hook.map(|it| hook(&table.name, it)));
        if chain.hook.is_some() {
            message.big(POLICY, u32::from(!chain.drops));
        }
        batch.push(message);
        for (line, rule) in own {
            let action =
                line.map_or("add a rule to".into(), |line| format!("add the rule of line {line} to"));
            let mut message = about_in(&name, NEW_RULE, CREATE | APPEND, family, &chain.name, &action);
            message.nest(4, |list| steps::encode(&rule, family, list));
            rules.push(message);
        }
    }
    // The rules come after all the chains, because a jump's target chain must already exist.
    batch.extend(rules);
    batch
}

/// Returns the hook of a chain in `table`, with the priority that iptables gives that table. The host's NAT chains are
/// an exception: they run just before the engine's NAT chains, so that they take precedence, because only the first
/// translation of a connection applies.
fn hook(table: &str, number: u32) -> Hook {
    let (kind, priority) = match (table, number) {
        ("nat", INPUT | POSTROUTING) => ("nat", 99),
        ("nat", _) => ("nat", -101),
        ("raw", _) => ("filter", -300),
        ("mangle", _) => ("filter", -150),
        _ => ("filter", 0),
    };
    Hook { kind, number, priority }
}

/// Returns a chain's rules with their line numbers in the file. Rules that we add have no line number.
fn rules_of(table: &Table, chain: &Chain, family: Family) -> Vec<(Option<usize>, Vec<Step>)> {
    let own =
        chain.rules.iter().flat_map(|rule| rule.variants.iter().map(|it| (Some(rule.line), it.clone())));
    let mut rules: Vec<_> = own.collect();
    let is_used = chain.drops || !rules.is_empty();
    if table.name != "filter" {
        return rules;
    }
    match chain.hook {
        Some(INPUT) if is_used && family == Family::Ip => {
            let is_query = [is_redirected(), equals(Field::Original(12), &53u16.to_be_bytes())];
            let added = [vec![accept_udp(67, 68)], accept_bridges(INPUT_NAME, &is_query)].concat();
            rules.splice(0..0, added.into_iter().map(|rule| (None, rule)));
        }
        Some(OUTPUT) if is_used && family == Family::Ip => rules.insert(0, (None, accept_udp(68, 67))),
        Some(FORWARD) => {
            let jump = vec![Step::Jump(USER_CHAIN.into())];
            if !rules.iter().any(|(_, rule)| *rule == jump) {
                rules.insert(0, (None, jump));
            }
            if chain.drops {
                rules.extend(container_traffic().into_iter().map(|rule| (None, rule)));
            }
        }
        _ => {}
    }
    rules
}

fn accept_udp(from: u16, to: u16) -> Vec<Step> {
    const PROTOCOL: Field = Field::Meta(16);
    let ports = [from.to_be_bytes(), to.to_be_bytes()].concat();
    vec![equals(PROTOCOL, &[17]), equals(Field::Transport(0), &ports), Step::Accept]
}

/// Returns rules that accept the following traffic:
///
/// - packets from the engine's bridges;
/// - packets to those bridges that are replies or are for a published port;
/// - the traffic of pods and Services.
fn container_traffic() -> Vec<Vec<Step>> {
    let is_reply = any_bit(Field::Connection(0), &6u32.to_ne_bytes());
    let inward = [is_reply, is_redirected()].map(|condition| accept_bridges(OUTPUT_NAME, &[condition]));
    // Who may reach pods is decided by the pod network's own rules.
    let kubernetes = vec![
        vec![is_pod_bridge(OUTPUT_NAME), Step::Accept],
        vec![is_redirected(), any_bit(Field::Connection(3), &pods::SERVICE_MARK.to_ne_bytes()), Step::Accept],
    ];
    [accept_bridges(INPUT_NAME, &[]), inward.concat(), kubernetes].concat()
}

/// Returns an accept rule for each naming pattern of the engine's bridges.
fn accept_bridges(field: Field, conditions: &[Step]) -> Vec<Vec<Step>> {
    let bridges = [
        vec![equals(field, b"docker0\0")],
        vec![equals(field, b"docker_gwbridge\0")],
        vec![is_pod_bridge(field)],
        // Match `br-` plus twelve characters (a network ID), but not an operator's `br-lan`.
        vec![equals(field, b"br-"), any_bit(field, &0xff00u128.to_be_bytes())],
    ];
    bridges.map(|name| [name.as_slice(), conditions, &[Step::Accept]].concat()).into()
}

fn is_pod_bridge(field: Field) -> Step {
    equals(field, &[pods::BRIDGE.as_bytes(), &[0]].concat())
}

fn is_redirected() -> Step {
    any_bit(Field::Connection(2), &32u32.to_ne_bytes())
}

fn equals(field: Field, value: &[u8]) -> Step {
    Step::Test { field, mask: None, low: value.into(), high: value.into(), negated: false }
}

fn any_bit(field: Field, mask: &[u8]) -> Step {
    let zero = vec![0; mask.len()];
    Step::Test { field, mask: Some(mask.into()), low: zero.clone(), high: zero, negated: true }
}
