//! Describes a container to the resolver process: its own names, and the networks whose names it can resolve.

use engine_api::network::EndpointSettings;
use engine_core::network::gateway;
use engine_core::record::Record;
use engine_core::{Error, Result, names};
use engine_dns::{Client, Entry, Zone};

use super::Daemon;
use super::networks::{NetRecord, Role};
use super::overlays::{service_names, task_of};

impl Daemon {
    /// Sends a container's names to the resolver. Call it whenever a running container's name or endpoints change.
    /// Blocking.
    pub(crate) fn publish_names(&self, record: &Record) -> Result<()> {
        let set = self.networks.names.set(&record.id, self.names_entry(record));
        set.map_err(|error| Error::internal(format!("could not set up the container's resolver: {error}")))
    }

    pub(crate) fn withdraw_names(&self, container: &str) {
        if let Err(error) = self.networks.names.set(container, None) {
            tracing::warn!(%container, %error, "could not withdraw the container's names");
        }
    }

    /// Builds a container's resolver entry. Returns `None` unless the container is in a user-defined network.
    fn names_entry(&self, record: &Record) -> Option<Entry> {
        let joined: Vec<_> = record
            .endpoints
            .iter()
            .filter_map(|it| Some((it, self.networks.find(&it.network).ok()?)))
            .collect();
        joined.iter().find(|(_, network)| network.net.embedded_dns)?;
        let mut records = Vec::new();
        let mut zones = Vec::new();
        let mut order = Vec::new();
        for (endpoint, network) in
            joined.iter().filter(|(_, it)| it.net.embedded_dns && it.role != Role::Ingress)
        {
            // The gateway bridge has no settings, and no names.
            let Some(settings) = record.networks.get(&network.name) else { continue };
            let mut own = vec![record.name.clone(), names::short(&record.id).to_owned()];
            if !self.is_named_like_a_service(record, &network.id) {
                own.push(record.config.hostname.clone());
            }
            records.extend(endpoint.addresses().map(|(address, _)| engine_dns::Record {
                network: network.id.clone(),
                address,
                names: own.iter().chain(settings.aliases.iter().flatten()).cloned().collect(),
                reverse: Some(record.name.clone()),
            }));
            zones.push(zone(network, settings));
            order.push(network.candidate(record, settings));
        }
        // The network with the default route is searched first.
        gateway::sort(&mut order);
        zones.sort_by_key(|zone| order.iter().position(|candidate| candidate.network == zone.name));
        let is_internal = joined.iter().all(|(_, network)| network.internal);
        let resolver = self.resolver(record);
        let named_servers = if resolver.named { resolver.servers.clone() } else { Vec::new() };
        let upstreams = if is_internal { Vec::new() } else { resolver.servers };
        Some(Entry {
            records,
            client: Some(Client {
                namespace: record.sandbox.clone().into(),
                zones,
                upstreams,
                named_servers,
            }),
        })
    }

    /// Whether a container is a task whose host name belongs to a service in this network.
    fn is_named_like_a_service(&self, record: &Record, network: &str) -> bool {
        let hostname = record.config.hostname.to_ascii_lowercase();
        if task_of(record).is_none() || hostname == names::short(&record.id) {
            return false;
        }
        self.networks.overlays.network(network).is_some_and(|it| service_names(&it).contains(&hostname))
    }
}

fn zone(network: &NetRecord, settings: &EndpointSettings) -> Zone {
    let links = settings.links.iter().flatten().filter_map(|link| link.split_once(':'));
    Zone {
        network: network.id.clone(),
        name: network.name.clone(),
        subnets: network.net.pools().map(|pool| pool.subnet).collect(),
        links: links.map(|(target, alias)| (alias.to_ascii_lowercase(), target.to_owned())).collect(),
    }
}
