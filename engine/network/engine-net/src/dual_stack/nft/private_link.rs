//! Prevents neighbours from routing through this host into a link that is private to it.

use super::expression::Expression::{
    Accept, DestinationIn, Drop, Established, InputIsBridge, InputIsVeth, SourceIn, SourceIsForged,
};
use super::rules::{Chain, FORWARD, Family, PREROUTING, hook};
use super::transaction;
use crate::dual_stack::netlink::Socket;
use crate::dual_stack::{NetError, Subnet};

const TABLE: &str = "engine-private-link";

/// The rules that guard a private link. They are removed on drop.
#[derive(Debug)]
pub struct PrivateLink {
    _rules: Socket,
}

impl PrivateLink {
    /// Allows only replies and packets from containers to be forwarded into `subnet`. A packet counts as coming from a
    /// container if it arrives through a bridge or, as with some CNI plugins, through a veth.
    ///
    /// # Errors
    /// Fails if the kernel rejects the rules, as it does for a second subnet of the same family.
    pub fn guard(subnet: Subnet) -> Result<Self, NetError> {
        let family = Family::of(subnet.address());
        let chain = |name, hook, rules: &[Vec<_>]| {
            let containers = [vec![InputIsBridge, Accept], vec![InputIsVeth, Accept]];
            Chain { family, name, hook, rules: [&containers[..], rules].concat() }
        };
        // A packet with a forged source would start a connection whose replies are let in.
        let arriving = [vec![SourceIn(subnet, true), SourceIsForged, Drop]];
        let forwarded = [vec![Established, Accept], vec![DestinationIn(subnet, true), Drop]];
        let chains = [
            chain("prerouting", hook("filter", PREROUTING, -300), &arriving),
            chain("forward", hook("filter", FORWARD, 0), &forwarded),
        ];
        let contents = transaction::write_chains_in(TABLE, chains.iter());
        Ok(Self { _rules: transaction::commit_owned(TABLE, family, contents)? })
    }
}
