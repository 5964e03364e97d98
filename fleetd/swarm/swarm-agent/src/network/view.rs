//! Selects the part of the cluster's network state that one machine's engine needs. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use engine_node_api::{Attachment, Attachments, Endpoint, Network, Networks, Owner, Port, Service};
use swarm_api::agent::AttachRequest;
use swarm_api::{PortConfig, Protocol, TaskState, mesh};
use swarm_store::{Assignments, Mesh};

use super::AttachRequests;
use crate::engine::{Result, convert};

pub(super) struct View<'a> {
    pub(super) machine: &'a str,
    pub(super) mesh: &'a Mesh,
    pub(super) assignments: &'a Assignments,
    pub(super) attachments: &'a Attachments,
    /// The local tasks that have ended, or whose volume is stalled. They get no traffic whatever the store says, since
    /// the store may be unreachable.
    pub(super) ended: &'a BTreeSet<String>,
}

impl View<'_> {
    pub(super) fn networks(&self) -> Result<Networks> {
        let local = self.mesh.endpoints.values().filter(|endpoint| endpoint.machine == self.machine);
        let tasks = self.assignments.tasks.values().filter(|task| task.desired != TaskState::Shutdown);
        let attached = self.attachments.values().filter_map(|it| find(self.mesh, &it.network));
        let used: BTreeSet<&String> = (local.map(|endpoint| &endpoint.network_id))
            .chain(tasks.flat_map(|task| &task.networks).map(|interface| &interface.network_id))
            .chain(attached.filter(|network| network.spec.attachable).map(|network| &network.id))
            .collect();
        let needed =
            self.mesh.networks.values().filter(|network| !network.predefined && used.contains(&network.id));
        let denied =
            self.attachments.iter().filter_map(|(key, it)| Some((key.clone(), self.denial(key, it)?)));
        Ok(Networks {
            networks: needed
                .map(|network| Ok((network.id.clone(), self.network(network)?)))
                .collect::<Result<_>>()?,
            denied: denied.collect(),
        })
    }

    fn denial(&self, key: &str, attachment: &Attachment) -> Option<String> {
        let name = &attachment.network;
        match find(self.mesh, name) {
            None => Some(format!("rpc error: code = NotFound desc = network {name} not found")),
            Some(network) if !network.spec.attachable => Some(format!(
                "rpc error: code = PermissionDenied desc = network {name} not manually attachable"
            )),
            Some(_) => self.assignments.grants.get(key)?.clone().err(),
        }
    }

    fn network(&self, network: &mesh::Network) -> Result<Network> {
        let endpoints = self.mesh.endpoints.values().filter(|endpoint| endpoint.network_id == network.id);
        let mut backends: BTreeMap<&String, Vec<Ipv4Addr>> = BTreeMap::new();
        for endpoint in endpoints.clone().filter(|endpoint| endpoint.ready) {
            if let mesh::Owner::Task { service_id, task_id } = &endpoint.owner
                && !self.ended.contains(task_id)
            {
                backends.entry(service_id).or_default().push(endpoint.address);
            }
        }
        let service = |frontend: &mesh::Frontend| {
            let here = frontend.networks.get(&network.id)?;
            let ports = if network.spec.ingress { frontend.ports.as_slice() } else { &[] };
            Some(Service {
                id: frontend.service_id.clone(),
                name: frontend.name.clone(),
                aliases: here.aliases.clone(),
                virtual_ip: here.vip,
                ports: ports.iter().filter_map(port).collect(),
                backends: backends.remove(&frontend.service_id).unwrap_or_default(),
            })
        };
        Ok(Network {
            spec: convert(&network.spec)?,
            created: network.created_at.0,
            vni: network.vni,
            port: network.data_path_port,
            services: self.mesh.frontends.values().filter_map(service).collect(),
            endpoints: endpoints.filter_map(|endpoint| self.endpoint(endpoint)).collect(),
        })
    }

    fn endpoint(&self, endpoint: &mesh::Endpoint) -> Option<Endpoint> {
        Some(Endpoint {
            address: endpoint.address,
            owner: match &endpoint.owner {
                mesh::Owner::Task { task_id, .. } => Owner::Task(task_id.clone()),
                mesh::Owner::Container { request } => Owner::Attachment(request.clone()),
                mesh::Owner::Balancer => Owner::Balancer,
            },
            host: endpoint.host.parse().ok()?,
            local: endpoint.machine == self.machine,
            names: [&endpoint.name].into_iter().chain(&endpoint.aliases).cloned().collect(),
        })
    }
}

fn port(port: &PortConfig) -> Option<Port> {
    let published = port.published_port.try_into().ok()?;
    let target = port.target_port.try_into().ok()?;
    (port.protocol != Protocol::Sctp).then_some(Port {
        udp: port.protocol == Protocol::Udp,
        published,
        target,
    })
}

/// Returns the address requests to send to the leader, one for each attachment that names an attachable overlay
/// network.
pub(super) fn attach_requests(mesh: &Mesh, attachments: &Attachments) -> AttachRequests {
    let request = |(key, attachment): (&String, &Attachment)| {
        let Attachment { network, container_id, name, aliases, address } = attachment.clone();
        let network = find(mesh, &network).filter(|it| it.spec.attachable && it.spec.driver == "overlay")?;
        Some((
            key.clone(),
            AttachRequest { network_id: network.id.clone(), container_id, name, aliases, address },
        ))
    };
    attachments.iter().filter_map(request).collect()
}

/// Finds a network by name, or by an unambiguous prefix of its id.
fn find<'a>(mesh: &'a Mesh, text: &str) -> Option<&'a mesh::Network> {
    let mut by_id = mesh.networks.values().filter(|network| network.id.starts_with(text));
    let by_name = mesh.networks.values().find(|network| network.spec.name == text);
    by_name.or_else(|| {
        let first = by_id.next();
        let is_ambiguous = by_id.next().is_some();
        if is_ambiguous { None } else { first }
    })
}
