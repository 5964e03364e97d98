//! Derives the endpoints of overlay networks from tasks, attached containers and nodes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use swarm_api::TaskState;
use swarm_api::agent::{AttachRequest, Grant};
use swarm_api::mesh::{Endpoint, Network, Owner};

use super::Pass;
use super::draft::Draft;
use crate::addresses::{Addresses, is_overlay};
use crate::{Change, GrantRecord, State, TaskRecord, encryption};

pub(super) struct Mesh<'a> {
    state: &'a State,
    addresses: Addresses<'a>,
    /// The load balancers' addresses, by network id and machine.
    balancers: BTreeMap<(&'a str, String), Ipv4Addr>,
    desired: BTreeMap<(&'a str, Ipv4Addr), Endpoint>,
}

impl<'a> Mesh<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let balancers = state.endpoints.values().filter(|endpoint| endpoint.owner == Owner::Balancer);
        let balancers = balancers
            .map(|endpoint| ((endpoint.network_id.as_str(), endpoint.machine.clone()), endpoint.address))
            .collect();
        let mut mesh =
            Self { state, addresses: Addresses::in_use(state), balancers, desired: BTreeMap::new() };
        if let Some(ingress) = state.ingress() {
            state
                .nodes
                .keys()
                .filter(|machine| state.presence(machine).is_some())
                .for_each(|machine| mesh.add_balancer(ingress, machine));
        }
        mesh
    }

    /// Allocates an address in each overlay network of a task.
    pub(super) fn allocate(
        &mut self,
        task: &TaskRecord,
        machine: &str,
    ) -> Result<BTreeMap<String, Ipv4Addr>, String> {
        let mut addresses = BTreeMap::new();
        for attachment in &task.networks {
            let network = self.network(&attachment.target)?;
            if is_overlay(network) {
                self.balancer(network, machine)?;
                addresses.insert(network.id.clone(), self.addresses.allocate(network)?);
            }
        }
        Ok(addresses)
    }

    /// Adds the new and changed endpoints to the plan, where they must precede the writes of their tasks. Returns the
    /// deletions of endpoints, which must be written after the tasks.
    pub(super) fn publish(mut self, pass: &mut Pass<'_>, draft: &Draft<'_>) -> Vec<Change> {
        let stored = &self.state.endpoints;
        draft.tasks().for_each(|task| self.add_task(task));
        let grants = self.answer_requests();
        self.fence_stale_balancers();
        let released =
            stored.keys().filter(|(network, address)| !self.desired.contains_key(&(network, *address)));
        let released = released.map(|key| Change::Endpoint(key.clone(), None)).collect();
        let desired = self
            .desired
            .into_iter()
            .map(|((network, address), endpoint)| ((network.to_owned(), address), endpoint));
        let mut changed: Vec<_> =
            desired.filter(|(key, endpoint)| stored.get(key) != Some(endpoint)).collect();
        // A new backend gets traffic before an old one loses it.
        changed.sort_by_key(|(_, endpoint)| !endpoint.ready);
        let changed = changed.into_iter().map(|(key, endpoint)| Change::Endpoint(key, Some(endpoint)));
        changed.chain(grants).for_each(|change| pass.write(change));
        released
    }

    /// Withdraws the ingress load balancer of a node that is out of contact, once a task on another node releases an
    /// ingress address. The absent node does not learn of the release, so it keeps forwarding clients to that address,
    /// which may by then belong to a different service. The withdrawal makes the other nodes drop this traffic until
    /// the absent node is back in contact.
    fn fence_stale_balancers(&mut self) {
        let state = self.state;
        let Some(ingress) = state.ingress() else { return };
        let network = ingress.id.as_str();
        let tasks =
            state.endpoints.values().filter(|it| it.network_id == network && it.owner != Owner::Balancer);
        let released: Vec<_> =
            tasks.filter(|it| !self.desired.contains_key(&(network, it.address))).collect();
        for ((_, machine), address) in self.balancers.iter().filter(|((id, _), _)| *id == network) {
            let is_engine_down = state.presences.get(machine).is_some_and(|presence| presence.engine_down);
            if !state.is_down(machine) && !is_engine_down {
                continue;
            }
            let was_fenced = !state.endpoints.contains_key(&(network.to_owned(), *address));
            // Addresses released by the absent node's own tasks do not count, because it does not forward their traffic
            // to other nodes.
            if was_fenced || released.iter().any(|endpoint| endpoint.machine != *machine) {
                self.desired.remove(&(network, *address));
            }
        }
    }

    fn add_task(&mut self, task: &TaskRecord) {
        for (network, address) in &task.addresses {
            let (Ok(network), Some(machine)) = (self.network(network), &task.machine) else { continue };
            let status = self.state.status(task);
            let owner = Owner::Task { service_id: task.service_id.clone(), task_id: task.id.clone() };
            let endpoint = self.add(network, *address, machine, owner, task.name());
            // A running task with an error is unhealthy and being stopped.
            endpoint.ready &= task.is_live() && status.state == TaskState::Running && status.err.is_empty();
            endpoint.aliases.extend(
                status.container_status.iter().filter_map(|container| short_id(&container.container_id)),
            );
            endpoint.aliases.extend((!task.hostname.is_empty()).then(|| task.hostname.clone()));
            self.add_balancer(network, machine);
        }
    }

    fn answer_requests(&mut self) -> Vec<Change> {
        let state = self.state;
        let withdrawn = state.grants.keys().filter(|key| !state.attach_requests.contains_key(key));
        let mut changes: Vec<_> = withdrawn.map(|key| Change::Grant(key.clone(), None)).collect();
        for (key @ (machine, name), request) in &state.attach_requests {
            if state.removed.contains(machine) {
                changes.push(Change::AttachRequest(key.clone(), None));
                continue;
            }
            let is_same = |record: &&GrantRecord| {
                (&record.request.network_id, record.request.address) == (&request.network_id, request.address)
            };
            let known = state.grants.get(key).filter(is_same).map(|record| &record.grant);
            let grant =
                known.filter(|grant| grant.is_ok()).cloned().unwrap_or_else(|| self.grant(machine, request));
            if let (Ok(address), Ok(network)) = (&grant, self.network(&request.network_id)) {
                let owner = Owner::Container { request: name.clone() };
                let endpoint = self.add(network, *address, machine, owner, request.name.clone());
                endpoint.aliases =
                    request.aliases.iter().cloned().chain(short_id(&request.container_id)).collect();
                self.add_balancer(network, machine);
            }
            if known != Some(&grant) {
                changes
                    .push(Change::Grant(key.clone(), Some(GrantRecord { request: request.clone(), grant })));
            }
        }
        changes
    }

    fn grant(&mut self, machine: &str, request: &AttachRequest) -> Grant {
        let network = self.network(&request.network_id)?;
        if !network.spec.attachable {
            return Err(format!("network {} not manually attachable", network.spec.name));
        }
        let address = match request.address {
            Some(address) => self.addresses.claim(network, address)?,
            None => self.addresses.allocate(network)?,
        };
        self.balancer(network, machine).map(|_| address)
    }

    fn network(&self, id: &str) -> Result<&'a Network, String> {
        self.state.networks.get(id).ok_or_else(|| format!("network {id} not found"))
    }

    fn balancer(&mut self, network: &'a Network, machine: &str) -> Result<Ipv4Addr, String> {
        if !encryption::admits(self.state, network, machine) {
            return Err(format!("this node {}", encryption::UNABLE));
        }
        let key = (network.id.as_str(), machine.to_owned());
        if let Some(address) = self.balancers.get(&key) {
            return Ok(*address);
        }
        let address = self.addresses.allocate(network)?;
        self.balancers.insert(key, address);
        Ok(address)
    }

    fn add_balancer(&mut self, network: &'a Network, machine: &str) {
        if let Ok(address) = self.balancer(network, machine)
            && !self.desired.contains_key(&(&network.id, address))
        {
            self.add(network, address, machine, Owner::Balancer, format!("{}-endpoint", network.spec.name));
        }
    }

    fn add(
        &mut self,
        network: &'a Network,
        address: Ipv4Addr,
        machine: &str,
        owner: Owner,
        name: String,
    ) -> &mut Endpoint {
        let hosts = self
            .state
            .presence(machine)
            .into_iter()
            .flat_map(|presence| [&presence.addr, &presence.data_path_addr]);
        self.desired.entry((&network.id, address)).or_insert(Endpoint {
            network_id: network.id.clone(),
            address,
            owner,
            machine: machine.to_owned(),
            host: hosts.rev().find(|host| !host.is_empty()).cloned().unwrap_or_default(),
            name,
            aliases: Vec::new(),
            ready: !self.state.is_down(machine),
        })
    }
}

fn short_id(container: &str) -> Option<String> {
    container.get(..12).map(str::to_owned)
}
