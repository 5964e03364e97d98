//! The records that managers store. A record's `version` is its revision in the store, and is not part of the stored
//! value.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use swarm_api::agent::{AttachRequest, Grant, Presence};
use swarm_api::{
    GenericResource, Labels, NetworkAttachmentConfig, NodeSpec, PortConfig, ServiceEndpoint, ServiceSpec,
    TaskSpec, TaskState, TaskStatus, Timestamp, UpdateStatus, Version,
};

/// The stored record of a service. Only users, the autoscaler and automatic rollbacks write it, so the progress of an
/// update never invalidates the version that a client has read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRecord {
    pub id: String,
    #[serde(skip)]
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: ServiceSpec,
    pub registry_auth: String,
    pub previous_spec: Option<ServiceSpec>,
    pub previous_registry_auth: String,
    pub endpoint: ServiceEndpoint,
    /// A counter that grows with each update. For a job, it is the iteration.
    pub generation: u64,
    /// A digest of the fields whose change requires new tasks.
    pub fingerprint: String,
    /// The reason for the rollback, if a rollback created this generation.
    pub rollback: Option<String>,
}

impl ServiceRecord {
    /// Returns the service's mode, with defaults applied.
    pub fn mode(&self) -> Mode {
        Mode::of(&self.spec)
    }
}

/// Returns a spec's networks: those of the task template, or the top-level list that older clients send.
pub(crate) fn networks_of(spec: &ServiceSpec) -> &[NetworkAttachmentConfig] {
    if spec.task_template.networks.is_empty() { &spec.networks } else { &spec.task_template.networks }
}

/// The ports that a spec publishes.
pub(crate) fn ports_of(spec: &ServiceSpec) -> &[PortConfig] {
    spec.endpoint_spec.as_ref().map_or(&[], |endpoint| &endpoint.ports)
}

/// How many tasks a service has, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Replicated(u64),
    Global,
    ReplicatedJob { concurrent: u64, total: u64 },
    GlobalJob,
}

impl Mode {
    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        let mode = &spec.mode;
        if let Some(job) = &mode.replicated_job {
            let concurrent = job.max_concurrent.unwrap_or(1);
            Self::ReplicatedJob { concurrent, total: job.total_completions.unwrap_or(concurrent) }
        } else if mode.global.is_some() {
            Self::Global
        } else if mode.global_job.is_some() {
            Self::GlobalJob
        } else {
            Self::Replicated(mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1))
        }
    }

    /// Whether tasks run to completion.
    pub fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// Returns the mode's name, as in `--mode`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replicated(_) => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

/// The progress of the rolling update to one generation of a service. The progress of each slot is in the [`Trial`] of
/// its task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub generation: u64,
    pub status: UpdateStatus,
    /// The number of outdated slots when the update began, which is the denominator of the failure ratio.
    pub slots: usize,
}

/// A position in a service that is filled by one task after another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Slot {
    /// A numbered slot. Replicas count from 1, and the tasks of a job from 0.
    Number(u64),
    /// The slot of a global service or job on this machine.
    Machine(String),
}

impl Default for Slot {
    fn default() -> Self {
        Self::Number(0)
    }
}

impl std::fmt::Display for Slot {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => number.fmt(formatter),
            Self::Machine(machine) => swarm_api::node_id(machine).fmt(formatter),
        }
    }
}

/// The stored record of a task, which holds the leader's decisions about it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskRecord {
    pub id: String,
    #[serde(skip)]
    pub version: Version,
    /// The creation time. It increases strictly within a slot, whatever the leaders' clocks say.
    pub created_at: Timestamp,
    pub service_id: String,
    pub service_name: String,
    /// The service's labels at the time the task was created. They are copied here because `docker stack ps` filters
    /// tasks by these labels even after the service is gone.
    pub service_labels: Labels,
    pub slot: Slot,
    pub generation: u64,
    pub fingerprint: String,
    pub spec: Box<TaskSpec>,
    /// The task's networks, with the ingress network first.
    pub networks: Vec<NetworkAttachmentConfig>,
    pub host_ports: Vec<PortConfig>,
    /// `Ready`, `Running`, `Shutdown` or `Remove`.
    pub desired: TaskState,
    /// The status that applies until the task's machine reports: see [`State::status`](crate::State::status).
    pub status: TaskStatus,
    /// The task's machine, which is set once, on assignment.
    pub machine: Option<String>,
    /// The expanded host name, if the spec sets one. This name resolves in the task's networks.
    pub hostname: String,
    /// The task's addresses by network id. They are removed when the task has stopped.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    pub generic_resources: Vec<GenericResource>,
    /// The end of the restart delay, measured on the monotonic clock of the leader that wrote this record.
    pub not_before: Timestamp,
    /// The restarts of this slot that count towards `MaxAttempts`.
    pub restarts: Vec<Timestamp>,
    /// Whether the task was stopped because of its machine, rather than ending by itself.
    pub evicted: bool,
    pub trial: Option<Trial>,
}

impl TaskRecord {
    /// Returns `SERVICE.SLOT.ID`, the name of the task and of its container.
    pub fn name(&self) -> String {
        format!("{}.{}.{}", self.service_name, self.slot, self.id)
    }

    /// Whether the task is meant to run, now or after a wait.
    pub fn is_live(&self) -> bool {
        self.desired <= TaskState::Running
    }

    /// Returns the task's assigned machine or, for a global task, the machine of its slot.
    pub fn bound_machine(&self) -> Option<&str> {
        match &self.slot {
            Slot::Machine(machine) => Some(machine),
            Slot::Number(_) => self.machine.as_deref(),
        }
    }
}

/// The outcome of a task that a rolling update created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trial {
    /// When the leader first saw the task running or ended.
    pub settled_at: Option<Timestamp>,
    /// Whether the task ended within the monitoring period.
    pub failed: bool,
}

/// The user's settings for a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRecord {
    #[serde(skip)]
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: NodeSpec,
    /// Whether the leader created this record itself, because the machine's agent appeared before the machine was
    /// registered as a node. Such a record has the worker role, and the registration replaces it.
    pub provisional: bool,
}

/// What the leader knows of a node's health.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// The machine's last presence, which is kept after its lease expires.
    pub last_presence: Presence,
    pub down: bool,
    /// Whether fleet is draining the machine, as before a host update.
    pub draining: bool,
}

/// An attach request, together with the leader's response to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GrantRecord {
    pub request: AttachRequest,
    pub grant: Grant,
}

/// Whether a file is a secret or a config. The two differ in little but their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Secret,
    Config,
}

impl FileKind {
    /// `secret` or `config`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}
