//! Prevents neighbouring hosts from using this host as a router into a link that only this host should reach, such as
//! QEMU's user network.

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
    /// Restricts the packets that are forwarded into `subnet` to two kinds: replies, and packets that come from a
    /// container. A packet counts as coming from a container if it arrives through a bridge or, as with some CNI
    /// plugins, through a veth.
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
