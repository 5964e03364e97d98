//! The names a container can resolve.
//!
//! A name may be followed by that of a network, `db.app`, which is also how the engine names an address.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use engine_core::names;
use engine_core::network::gateway::{self, Candidate};
use engine_core::record::Record;
use engine_net::{Names, Reverse};

use super::Daemon;
use super::container::Container;

/// What one container can resolve.
pub(crate) struct ContainerNames {
    daemon: Weak<Daemon>,
    container: Weak<Container>,
    upstreams: Vec<IpAddr>,
}

/// A network whose names a container can resolve.
struct Known {
    id: String,
    name: String,
}

impl ContainerNames {
    pub(crate) fn new(daemon: &Arc<Daemon>, container: &Arc<Container>, record: &Record) -> ContainerNames {
        let upstreams = daemon.resolver(record).servers;
        ContainerNames { daemon: Arc::downgrade(daemon), container: Arc::downgrade(container), upstreams }
    }

    /// The networks whose members this container can resolve, those that users made; the one that leads out
    /// comes first.
    fn networks(&self, daemon: &Daemon) -> Vec<Known> {
        let Some(container) = self.container.upgrade() else { return Vec::new() };
        let record = container.record();
        let all = daemon.networks.all();
        let joined =
            record.endpoints.iter().filter_map(|e| all.get(&e.network)).filter(|n| n.net.embedded_dns);
        let mut candidates: Vec<Candidate> = joined
            .filter_map(|network| {
                let settings = record.networks.get(&network.name)?;
                Some(network.candidate(&record, settings))
            })
            .collect();
        gateway::sort(&mut candidates);
        let known = |c: Candidate| {
            let id = all.values().find(|network| network.name == c.network)?.id.clone();
            Some(Known { id, name: c.network })
        };
        candidates.into_iter().filter_map(known).collect()
    }

    /// The container that has this name only here, by a link on this network.
    fn linked(&self, network: &str, alias: &str) -> Option<String> {
        let container = self.container.upgrade()?;
        let record = container.record();
        let links = record.networks.get(network)?.links.iter().flatten();
        let mut pairs = links.filter_map(|link| link.split_once(':'));
        pairs.find(|(_, own)| own.eq_ignore_ascii_case(alias)).map(|(target, _)| target.to_owned())
    }
}

/// What a name may mean: itself in any network, or its first part in the network of the rest.
fn meanings(name: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let with_network = name.rmatch_indices('.').map(|(dot, _)| (&name[..dot], Some(&name[dot + 1..])));
    std::iter::once((name, None)).chain(with_network)
}

impl Names for ContainerNames {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let daemon = self.daemon.upgrade()?;
        let own = self.networks(&daemon);
        let containers = daemon.containers.all();
        meanings(name.trim_end_matches('.')).find_map(|(name, network)| {
            let searched =
                own.iter().filter(|own| network.is_none_or(|name| own.name.eq_ignore_ascii_case(name)));
            let found = searched.map(|network| {
                let linked = self.linked(&network.name, name);
                addresses_in(&containers, &network.id, linked.as_deref().unwrap_or(name))
            });
            found.into_iter().find(|found| !found.is_empty())
        })
    }

    fn name_of(&self, address: IpAddr) -> Reverse {
        let Some(daemon) = self.daemon.upgrade() else { return Reverse::Foreign };
        let own = self.networks(&daemon);
        let is_known = |id: &String| own.iter().any(|network| network.id == *id);
        for other in daemon.containers.all() {
            let record = other.record();
            let hit = record.endpoints.iter().find(|e| e.has(address) && is_known(&e.network));
            if let Some(network) = hit.and_then(|e| own.iter().find(|network| network.id == e.network)) {
                return Reverse::Name(format!("{}.{}", record.name, network.name));
            }
        }
        let all = daemon.networks.all();
        let mut subnets = all.values().filter(|n| is_known(&n.id)).flat_map(|n| n.net.pools());
        if subnets.any(|pool| pool.subnet.contains(address)) { Reverse::Nobody } else { Reverse::Foreign }
    }

    /// None while the container has only internal networks.
    fn upstreams(&self) -> Vec<IpAddr> {
        let (Some(daemon), Some(container)) = (self.daemon.upgrade(), self.container.upgrade()) else {
            return Vec::new();
        };
        let record = container.record();
        let all = daemon.networks.all();
        let leads_out = record.endpoints.iter().any(|e| all.get(&e.network).is_some_and(|n| !n.internal));
        if leads_out { self.upstreams.clone() } else { Vec::new() }
    }
}

fn addresses_in(containers: &[Arc<Container>], network: &str, name: &str) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for other in containers {
        let record = other.record();
        for endpoint in record.endpoints.iter().filter(|endpoint| endpoint.network == network) {
            if answers_to(&record, network, name) {
                found.extend(endpoint.addresses().map(|(address, _)| address));
            }
        }
    }
    found
}

fn answers_to(record: &Record, network: &str, name: &str) -> bool {
    let same = |other: &str| other.eq_ignore_ascii_case(name);
    let aliases =
        record.networks.values().filter(|s| s.network_id == network).flat_map(|s| s.aliases.iter().flatten());
    let mut aliases = aliases.map(String::as_str);
    let own = [record.name.as_str(), names::short(&record.id), &record.config.hostname];
    own.into_iter().any(same) || aliases.any(same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_end_with_its_networks() {
        let all: Vec<_> = meanings("a.b.c").collect();
        assert_eq!(all, [("a.b.c", None), ("a.b", Some("c")), ("a", Some("b.c"))]);
        assert_eq!(meanings("db").count(), 1);
    }
}
