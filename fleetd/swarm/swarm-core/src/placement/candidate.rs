//! Describes a candidate machine and the resources that are still free on it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_api::{Availability, DiscreteResource, GenericResource, Protocol, TaskSpec};

use super::request::fixed_ports;
use super::{Attributes, Obstacle, Request};
use crate::platforms::{Mismatches, is_listed};
use crate::{State, TaskRecord};

/// CPU time and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reservation {
    pub nano_cpus: u64,
    pub memory: u64,
}

/// The reservations by machine id. Machines without a reservation are omitted.
pub type Reservations = BTreeMap<String, Reservation>;

impl Reservation {
    pub(crate) fn of(spec: &TaskSpec) -> Self {
        spec.resources
            .as_ref()
            .and_then(|resources| resources.reservations.as_ref())
            .map(Self::from)
            .unwrap_or_default()
    }

    /// Sums the reservations of these tasks on each machine.
    pub fn of_tasks<'t>(state: &State, tasks: impl Iterator<Item = &'t TaskRecord>) -> Reservations {
        let mut sums = Reservations::new();
        for task in tasks {
            let own = Self::of(&task.spec);
            if let Some(machine) = task.machine.as_ref()
                && own != Self::default()
                && state.occupies_machine(task)
            {
                let sum = sums.entry(machine.clone()).or_default();
                *sum = sum.plus(own);
            }
        }
        sums
    }

    /// Adds two reservations, saturating on overflow.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory: self.memory.saturating_add(other.memory),
        }
    }

    /// Subtracts a reservation, saturating at zero.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self {
            nano_cpus: self.nano_cpus.saturating_sub(other.nano_cpus),
            memory: self.memory.saturating_sub(other.memory),
        }
    }
}

impl From<&swarm_api::Resources> for Reservation {
    fn from(resources: &swarm_api::Resources) -> Self {
        Self {
            nano_cpus: resources.nano_cpus.try_into().unwrap_or(0),
            memory: resources.memory_bytes.try_into().unwrap_or(0),
        }
    }
}

/// A machine to choose from.
#[derive(Clone, Debug)]
pub struct Candidate<'a> {
    pub node: Attributes<'a>,
    /// Whether the machine is in contact with the managers, and its engine answers.
    pub present: bool,
    pub availability: Availability,
    pub free: Reservation,
    /// The number of containers that are meant to run on the machine.
    pub containers: usize,
    free_generic: Vec<GenericResource>,
    used_ports: BTreeSet<(Protocol, u32)>,
    groups: BTreeMap<String, usize>,
    /// The ids of the services whose image has turned out not to run on this machine.
    unsupported: BTreeSet<&'a str>,
}

/// The candidates, by machine id.
pub type Candidates<'a> = BTreeMap<&'a str, Candidate<'a>>;

/// Returns the swarm's nodes as candidates, after subtracting the reservations of these tasks and of `others`.
pub fn candidates<'a, 't>(
    state: &'a State,
    tasks: impl Iterator<Item = &'t TaskRecord>,
    others: &Reservations,
) -> Candidates<'a> {
    let mut candidates = Candidates::new();
    for node in state.nodes.keys().filter_map(|machine| state.attributes(machine)) {
        let mut candidate = Candidate::new(node);
        candidate.present = state.can_start_tasks(node.machine);
        candidate.availability = state.availability(node.machine);
        candidate.free = candidate.free.minus(others.get(node.machine).copied().unwrap_or_default());
        candidates.insert(node.machine, candidate);
    }
    for task in tasks.filter(|task| state.occupies_machine(task)) {
        let Some(candidate) = task.machine.as_deref().and_then(|machine| candidates.get_mut(machine)) else {
            continue;
        };
        candidate.hold(Reservation::of(&task.spec), &task.generic_resources, fixed_ports(task));
        if task.is_live() {
            candidate.count(&task.service_id);
        }
    }
    for (service, machines) in Mismatches::of(state).machines {
        for machine in machines {
            candidates.entry(machine).and_modify(|it| it.unsupported.extend([service]));
        }
    }
    candidates
}

impl<'a> Candidate<'a> {
    /// Creates a candidate without containers or reservations.
    pub fn new(node: Attributes<'a>) -> Self {
        let resources = &node.presence.description.resources;
        Self {
            node,
            present: true,
            availability: node.spec.availability,
            free: resources.into(),
            containers: 0,
            free_generic: resources.generic_resources.clone(),
            used_ports: BTreeSet::new(),
            groups: BTreeMap::new(),
            unsupported: BTreeSet::new(),
        }
    }

    /// The first reason, in Docker's order, why the container cannot go here.
    pub fn obstacle(&self, request: &Request) -> Option<Obstacle> {
        self.unavailability()
            .or_else(|| self.shortage(request))
            .or_else(|| self.mismatch(request))
            .or_else(|| self.conflict(request))
    }

    /// Accounts for a container, and returns the generic resources that it gets.
    pub fn reserve(&mut self, request: &Request) -> Vec<GenericResource> {
        let picked: Vec<_> =
            request.generic_resources.iter().filter_map(|wanted| self.pick(wanted)).flatten().collect();
        self.hold(request.reservation, &picked, request.host_ports.iter().copied());
        self.count(&request.group);
        picked
    }

    pub(crate) fn copies(&self, group: &str) -> usize {
        self.groups.get(group).copied().unwrap_or(0)
    }

    fn unavailability(&self) -> Option<Obstacle> {
        match self.availability {
            _ if !self.present => Some(Obstacle::Down),
            Availability::Active => None,
            other => Some(Obstacle::Availability(other)),
        }
    }

    fn shortage(&self, request: &Request) -> Option<Obstacle> {
        let needed = request.reservation;
        let free = self.free;
        if needed.memory > free.memory {
            return Some(Obstacle::Memory { needed: needed.memory, free: free.memory });
        }
        if needed.nano_cpus > free.nano_cpus {
            return Some(Obstacle::Cpu { needed: needed.nano_cpus, free: free.nano_cpus });
        }
        let lacking = request.generic_resources.iter().find(|wanted| self.pick(wanted).is_none())?;
        Some(Obstacle::GenericResource(lacking.kind.clone()))
    }

    fn mismatch(&self, request: &Request) -> Option<Obstacle> {
        let description = &self.node.presence.description;
        if let Some(plugin) =
            request.plugins.iter().find(|plugin| !description.engine.plugins.contains(plugin))
        {
            return Some(Obstacle::Plugin(plugin.name.clone()));
        }
        if let Some(constraint) = request.constraints.iter().find(|constraint| !constraint.holds(&self.node))
        {
            return Some(Obstacle::Constraint(constraint.to_string()));
        }
        let actual = &description.platform;
        let fits =
            is_listed(&request.platforms, actual) && !self.unsupported.contains(request.group.as_str());
        (!fits).then(|| Obstacle::Platform(format!("{}/{}", actual.os, actual.architecture)))
    }

    fn conflict(&self, request: &Request) -> Option<Obstacle> {
        if let Some((protocol, port)) = request.host_ports.iter().find(|port| self.used_ports.contains(port))
        {
            return Some(Obstacle::HostPort(*protocol, *port));
        }
        let limit = request.max_per_machine;
        (limit > 0 && self.copies(&request.group) as u64 >= limit).then_some(Obstacle::MaxReplicas(limit))
    }

    /// Picks the requested amount of a generic resource: part of a discrete count, or that many named items.
    fn pick(&self, wanted: &DiscreteResource) -> Option<Vec<GenericResource>> {
        let mut counts = self.free_generic.iter().flat_map(|free| &free.discrete_resource_spec);
        if counts.any(|free| free.kind == wanted.kind && free.value >= wanted.value) {
            return Some(vec![GenericResource {
                discrete_resource_spec: Some(wanted.clone()),
                named_resource_spec: None,
            }]);
        }
        let number = usize::try_from(wanted.value).ok()?;
        let is_of_kind =
            |free: &&GenericResource| free.named_resource_spec.iter().any(|item| item.kind == wanted.kind);
        let items: Vec<_> = self.free_generic.iter().filter(is_of_kind).take(number).cloned().collect();
        (items.len() == number).then_some(items)
    }

    fn hold(
        &mut self,
        reservation: Reservation,
        generic: &[GenericResource],
        ports: impl Iterator<Item = (Protocol, u32)>,
    ) {
        self.free = self.free.minus(reservation);
        self.used_ports.extend(ports);
        self.free_generic.retain(|free| !generic.contains(free));
        for taken in generic.iter().flat_map(|taken| &taken.discrete_resource_spec) {
            let counts = self.free_generic.iter_mut().flat_map(|free| &mut free.discrete_resource_spec);
            counts
                .filter(|free| free.kind == taken.kind)
                .for_each(|free| free.value = free.value.saturating_sub(taken.value));
        }
    }

    fn count(&mut self, group: &str) {
        self.containers += 1;
        *self.groups.entry(group.to_owned()).or_default() += 1;
    }
}
