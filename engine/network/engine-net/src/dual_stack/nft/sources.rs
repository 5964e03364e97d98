//! Lets each pod send only from its own address, since network policies recognise pods by their addresses.
//!
//! The engine numbers the interface group of a pod's bridge port with the pod's address. A process that knows only the
//! pods' addresses can therefore write the rules. A port in no group, as an earlier release creates it, is not
//! filtered.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::expression::Expression::{self, Accept, ArpFrom, Carries, InputGroupIs, SourceIn};
use super::rules::{Chain, Family, PREROUTING, hook};
use super::transaction;
use crate::dual_stack::{NetError, Subnet};

const TABLE: &str = "kube-sources";
/// Before br_netfilter, which translates the addresses of Services and host ports.
const PRIORITY: i32 = -200;

/// The filter of the pods' source addresses. Dropping it changes no rule.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SourceFilter {
    written: Option<BTreeSet<Ipv4Addr>>,
    is_unsupported: bool,
}

impl SourceFilter {
    /// Filters the pods with these addresses. Also restores rules that another program has flushed.
    pub fn apply(&mut self, pods: BTreeSet<Ipv4Addr>) -> Result<(), NetError> {
        let rules = rules(&pods);
        let is_written = self.written.as_ref() == Some(&pods);
        if self.is_unsupported || (is_written && transaction::count_rules(TABLE)? == rules.len()) {
            return Ok(());
        }
        let hook = hook("filter", PREROUTING, PRIORITY);
        let chain = Chain { family: Family::Bridge, name: "prerouting", hook, rules };
        let mut batch = vec![transaction::new_table_named(TABLE, Family::Bridge)];
        batch.extend(transaction::write_chains_in(TABLE, [chain].iter()));
        match transaction::commit(batch) {
            Ok(()) => self.written = Some(pods),
            Err(error) if transaction::is_missing(&error) => {
                tracing::warn!("the kernel has no nftables for bridges, so pods can forge their addresses");
                self.is_unsupported = true;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Removes the rules, whichever process wrote them.
    pub fn remove() -> Result<(), NetError> {
        transaction::remove(TABLE, &[Family::Bridge])
    }
}

/// Admits only a pod's own IPv4 and ARP frames, because a VLAN frame could carry a packet with any address. The rules
/// for the most frequent frames come first.
fn rules(pods: &BTreeSet<Ipv4Addr>) -> Vec<Vec<Expression>> {
    let port = |pod: &Ipv4Addr| InputGroupIs(pod.to_bits());
    let source = |pod: &Ipv4Addr| SourceIn(Subnet::new(*pod, 32), true);
    let mut rules = vec![vec![InputGroupIs(0), Accept]];
    rules.extend(pods.iter().map(|pod| vec![port(pod), Carries(Family::Ip), source(pod), Accept]));
    rules.extend(pods.iter().map(|pod| vec![port(pod), ArpFrom(*pod), Accept]));
    rules.extend(pods.iter().map(|pod| vec![port(pod), Expression::Drop]));
    rules
}
