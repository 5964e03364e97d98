//! The swarm as a manager sees it, and the changes that lead from one state to the next.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use swarm_api::agent::{Assignment, AttachRequest, Presence};
use swarm_api::mesh::{Endpoint, Network};
use swarm_api::{Availability, Secret, Swarm, TaskStatus, Version};

use crate::placement::{Attributes, Constraint};
use crate::{FileKind, GrantRecord, NodeHealth, NodeRecord, Progress, ServiceRecord, TaskRecord};

/// The swarm's whole state, except the content of secrets and configs. Nodes are keyed by machine id, other objects by
/// their own id.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub cluster: Option<Swarm>,
    pub services: BTreeMap<String, Box<ServiceRecord>>,
    pub progress: BTreeMap<String, Progress>,
    pub tasks: BTreeMap<String, Box<TaskRecord>>,
    pub secrets: BTreeMap<String, Secret>,
    pub configs: BTreeMap<String, Secret>,
    pub networks: BTreeMap<String, Network>,
    /// The last allocated VXLAN id. It is recorded to avoid reusing ids soon, because a removed network lingers on its
    /// machines while tasks stop.
    pub last_vni: Option<u32>,
    /// The endpoints, by network id and address.
    pub endpoints: BTreeMap<(String, Ipv4Addr), Endpoint>,
    pub nodes: BTreeMap<String, NodeRecord>,
    /// The machines that were removed from the swarm. A removed machine does not become a node again merely by
    /// publishing its `Presence` record.
    pub removed: BTreeSet<String>,
    pub health: BTreeMap<String, NodeHealth>,
    pub presences: BTreeMap<String, Presence>,
    /// The reported statuses, by machine and then by task. A machine's reports count only for its own tasks.
    pub reports: BTreeMap<String, BTreeMap<String, TaskStatus>>,
    /// Plain containers' requests for addresses, by machine and key.
    pub attach_requests: BTreeMap<(String, String), AttachRequest>,
    pub grants: BTreeMap<(String, String), GrantRecord>,
}

/// A single write to the swarm's records. Most variants hold a key of the corresponding map of [`State`] and its new
/// value. A value of `None` deletes the record.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Cluster(Option<Box<Swarm>>),
    Service(String, Option<Box<ServiceRecord>>),
    Progress(String, Option<Progress>),
    Task(String, Option<Box<TaskRecord>>),
    File(FileKind, String, Option<Secret>),
    Network(String, Option<Network>),
    LastVni(Option<u32>),
    Endpoint((String, Ipv4Addr), Option<Endpoint>),
    Node(String, Option<NodeRecord>),
    Removed(String, bool),
    Health(String, Option<NodeHealth>),
    Presence(String, Option<Presence>),
    Report((String, String), Option<TaskStatus>),
    AttachRequest((String, String), Option<AttachRequest>),
    Grant((String, String), Option<GrantRecord>),
    /// An assignment, keyed by machine and task. Only that machine reads it.
    Assignment((String, String), Option<Box<Assignment>>),
    /// The sealed content of a secret or config, which is read on demand.
    Content(String, Option<Vec<u8>>),
}

impl State {
    /// Applies a change that the store made at `revision`.
    pub fn apply(&mut self, mut change: Change, revision: u64) {
        if let Some(version) = change.version_mut() {
            version.index = revision;
        }
        match change {
            Change::Cluster(cluster) => self.cluster = cluster.map(|cluster| *cluster),
            Change::Service(id, value) => set(&mut self.services, id, value),
            Change::Progress(id, value) => set(&mut self.progress, id, value),
            Change::Task(id, value) => set(&mut self.tasks, id, value),
            Change::File(FileKind::Secret, id, value) => set(&mut self.secrets, id, value),
            Change::File(FileKind::Config, id, value) => set(&mut self.configs, id, value),
            Change::Network(id, value) => set(&mut self.networks, id, value),
            Change::LastVni(vni) => self.last_vni = vni,
            Change::Endpoint(key, value) => set(&mut self.endpoints, key, value),
            Change::Node(machine, value) => set(&mut self.nodes, machine, value),
            Change::Removed(machine, true) => drop(self.removed.insert(machine)),
            Change::Removed(machine, false) => drop(self.removed.remove(&machine)),
            Change::Health(machine, value) => set(&mut self.health, machine, value),
            Change::Presence(machine, value) => set(&mut self.presences, machine, value),
            Change::Report((machine, task), value) => {
                set(self.reports.entry(machine).or_default(), task, value)
            }
            Change::AttachRequest(key, value) => set(&mut self.attach_requests, key, value),
            Change::Grant(key, value) => set(&mut self.grants, key, value),
            Change::Assignment(..) | Change::Content(..) => {}
        }
    }

    /// The secrets or the configs.
    pub fn files(&self, kind: FileKind) -> &BTreeMap<String, Secret> {
        match kind {
            FileKind::Secret => &self.secrets,
            FileKind::Config => &self.configs,
        }
    }

    /// The network of the routing mesh.
    pub fn ingress(&self) -> Option<&Network> {
        self.networks.values().find(|network| network.spec.ingress)
    }

    /// Returns a task's status: the machine's report or the leader's record, whichever is further advanced.
    pub fn status<'a>(&'a self, task: &'a TaskRecord) -> &'a TaskStatus {
        let report = task.machine.as_ref().and_then(|machine| self.reports.get(machine)?.get(&task.id));
        report.filter(|report| report.state >= task.status.state).unwrap_or(&task.status)
    }

    /// What a machine last said about itself.
    pub fn presence(&self, machine: &str) -> Option<&Presence> {
        self.presences.get(machine).or_else(|| Some(&self.health.get(machine)?.last_presence))
    }

    /// Whether a machine is in contact and its engine answers.
    pub fn can_start_tasks(&self, machine: &str) -> bool {
        self.presences.get(machine).is_some_and(|presence| !presence.engine_down)
    }

    /// Whether the leader has declared a machine down, or the machine was removed.
    pub fn is_down(&self, machine: &str) -> bool {
        !self.nodes.contains_key(machine)
            || !self.presences.contains_key(machine)
                && self.health.get(machine).is_some_and(|health| health.down)
    }

    /// A node's availability, which a drain through fleet overrides.
    pub fn availability(&self, machine: &str) -> Availability {
        let is_draining = self.health.get(machine).is_some_and(|health| health.draining);
        if is_draining {
            return Availability::Drain;
        }
        self.nodes.get(machine).map_or(Availability::Drain, |node| node.spec.availability)
    }

    /// Whether a task may have a running container on a machine that is in contact.
    pub fn occupies_machine(&self, task: &TaskRecord) -> bool {
        task.machine.as_ref().is_some_and(|machine| !self.is_down(machine))
            && !self.status(task).state.is_terminal()
    }

    /// Returns whether a task matches the service's spec, and so need not be replaced. New placement rules do not make
    /// a task outdated if its machine satisfies them.
    pub fn is_up_to_date(&self, task: &TaskRecord, service: &ServiceRecord) -> bool {
        if task.generation == service.generation || service.mode().is_job() {
            return task.generation == service.generation;
        }
        let template = &service.spec.task_template;
        task.fingerprint == service.fingerprint
            && (task.spec.placement == template.placement
                || task
                    .machine
                    .as_ref()
                    .is_some_and(|machine| self.satisfies(machine, &Constraint::all_of(template))))
    }

    pub(crate) fn attributes<'a>(&'a self, machine: &'a str) -> Option<Attributes<'a>> {
        Some(Attributes { machine, spec: &self.nodes.get(machine)?.spec, presence: self.presence(machine)? })
    }

    pub(crate) fn satisfies(&self, machine: &str, constraints: &[Constraint]) -> bool {
        self.attributes(machine)
            .is_some_and(|node| constraints.iter().all(|constraint| constraint.holds(&node)))
    }
}

impl Change {
    fn version_mut(&mut self) -> Option<&mut Version> {
        match self {
            Self::Service(_, Some(service)) => Some(&mut service.version),
            Self::Task(_, Some(task)) => Some(&mut task.version),
            Self::File(_, _, Some(file)) => Some(&mut file.version),
            Self::Node(_, Some(node)) => Some(&mut node.version),
            _ => None,
        }
    }
}

pub(crate) fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
