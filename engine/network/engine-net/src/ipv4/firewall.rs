//! The firewall for IPv4 networks. The caller provides the complete rule set, which replaces the old one atomically.

use crate::model::{Link, Network, PublishedPort};
use crate::{NetError, dual_stack};

/// All inputs from which the firewall rules are computed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rules {
    pub networks: Vec<Network>,
    pub ports: Vec<PublishedPort>,
    pub links: Vec<Link>,
}

/// Keeps the kernel's tables as they were last applied.
#[derive(Debug, Default)]
pub struct Firewall {
    inner: dual_stack::Firewall,
}

impl Firewall {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Replaces the tables in one transaction.
    pub fn apply(&self, rules: &Rules) -> Result<(), NetError> {
        let rules = dual_stack::Rules {
            networks: rules.networks.iter().map(Network::widen).collect(),
            ports: rules.ports.iter().map(PublishedPort::widen).collect(),
            links: rules.links.clone(),
        };
        self.inner.apply(&rules).map_err(NetError::narrow)
    }

    /// Checks that all our rules still exist. Another program may have flushed them.
    pub fn intact(&self) -> Result<bool, NetError> {
        self.inner.intact().map_err(NetError::narrow)
    }

    /// Restores the tables if they differ from what was last applied. Returns whether they differed.
    pub fn heal(&self) -> Result<bool, NetError> {
        self.inner.heal().map_err(NetError::narrow)
    }

    /// Removes the tables, users' chains included.
    pub fn remove(&self) -> Result<(), NetError> {
        self.inner.remove().map_err(NetError::narrow)
    }
}
