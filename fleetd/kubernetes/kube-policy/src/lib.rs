//! Compiles NetworkPolicies into the packet filter of one node. Pure; `kube-network` installs the result.
//!
//! If no policy selects a pod for a direction (ingress or egress), all of the pod's traffic in that direction is
//! allowed. Otherwise a connection must match a rule in one of the policies that select the pod. The client's node
//! checks egress, and the server's node checks ingress. Both checks happen after a Service's address has been
//! translated to an endpoint's address.
//!
//! ```text
//! ingress/ADDRESS             an isolated pod's chain: jumps to the chain of each of its policies, then drops
//! ingress/NAMESPACE/POLICY    a policy's chain: jumps to the chain of each rule whose ports match
//! ingress/NAMESPACE/POLICY/N  the chain of rule N: accepts packets from the rule's peers
//! ```
//!
//! Egress works in the same way. Only the policies of this node's pods are compiled, and pods of other nodes appear
//! only as members of sets. Anything that the compiler does not understand allows no traffic. `tests/it` compares the
//! result with a naive model.

mod addresses;
mod blocks;
mod compiler;
mod filter;
mod objects;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;

pub use compiler::compile;
pub use filter::{Condition, End, Filter, Rule, Verdict};
pub use objects::{Namespace, Pod, Policy};

/// The API's objects at one moment.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Cluster<'a> {
    pub policies: Vec<&'a Policy>,
    pub pods: Vec<&'a Pod>,
    pub namespaces: Vec<&'a Namespace>,
}

/// The facts about a node that are not in the API.
#[derive(Debug)]
pub struct Node {
    range: RangeInclusive<Ipv4Addr>,
    dns_service: Ipv4Addr,
    dns_listener: SocketAddrV4,
    sandboxes: BTreeMap<Ipv4Addr, Sandbox>,
}

#[derive(Debug)]
struct Sandbox {
    namespace: String,
    uid: String,
}

impl Node {
    /// Creates a node whose pods have addresses in `range`. The pods' queries to port 53 of `dns_service` arrive at
    /// `dns_listener`.
    #[must_use]
    pub fn new(range: RangeInclusive<Ipv4Addr>, dns_service: Ipv4Addr, dns_listener: SocketAddrV4) -> Self {
        Self { range, dns_service, dns_listener, sandboxes: BTreeMap::new() }
    }

    /// Notes an address that the runtime has assigned. The API learns of it only after the pod has started.
    pub fn add_sandbox(&mut self, address: Ipv4Addr, namespace: &str, uid: &str) {
        self.sandboxes.insert(address, Sandbox { namespace: namespace.to_owned(), uid: uid.to_owned() });
    }
}
