//! The types for tasks. A task is one attempt to run one container of a service.

use serde::{Deserialize, Serialize};

use crate::{
    ContainerSpec, Driver, GenericResource, Labels, Nanos, NetworkAttachment, NetworkAttachmentConfig,
    Platform, PortConfig, Resources, Timestamp, Version, is_zero,
};

/// A task with its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub labels: Labels,
    pub spec: TaskSpec,
    #[serde(rename = "ServiceID", skip_serializing_if = "is_zero")]
    pub service_id: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub slot: u64,
    #[serde(rename = "NodeID", skip_serializing_if = "is_zero")]
    pub node_id: String,
    pub status: TaskStatus,
    pub desired_state: TaskState,
    #[serde(skip_serializing_if = "is_zero")]
    pub networks_attachments: Vec<NetworkAttachment>,
    #[serde(skip_serializing_if = "is_zero")]
    pub generic_resources: Vec<GenericResource>,
    #[serde(skip_serializing_if = "is_zero")]
    pub job_iteration: Option<Version>,
}

/// The template of a service's tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub container_spec: Option<ContainerSpec>,
    #[serde(skip_serializing_if = "is_zero")]
    pub resources: Option<ResourceRequirements>,
    #[serde(skip_serializing_if = "is_zero")]
    pub restart_policy: Option<RestartPolicy>,
    #[serde(skip_serializing_if = "is_zero")]
    pub placement: Option<Placement>,
    #[serde(skip_serializing_if = "is_zero")]
    pub networks: Vec<NetworkAttachmentConfig>,
    #[serde(skip_serializing_if = "is_zero")]
    pub log_driver: Option<Driver>,
    pub force_update: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub runtime: String,
}

/// A task's resources: limits for its container, and reservations for the scheduler.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResourceRequirements {
    #[serde(skip_serializing_if = "is_zero")]
    pub limits: Option<Limits>,
    #[serde(skip_serializing_if = "is_zero")]
    pub reservations: Option<Resources>,
    #[serde(skip_serializing_if = "is_zero")]
    pub swap_bytes: Option<i64>,
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_swappiness: Option<i64>,
}

/// The maximum resources that a container may use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Limits {
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
    pub nano_cpus: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_bytes: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub pids: i64,
}

/// When a task that ended is replaced.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    #[serde(skip_serializing_if = "is_zero")]
    pub delay: Option<Nanos>,
    pub max_attempts: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub window: Option<Nanos>,
}

keyword! {
    /// The condition under which an ended task is replaced.
    RestartCondition, "invalid RestartCondition: {:?}": Any = "any", OnFailure = "on-failure", None = "none"
}

/// Where tasks may run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Placement {
    #[serde(skip_serializing_if = "is_zero")]
    pub constraints: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub preferences: Vec<Preference>,
    #[serde(skip_serializing_if = "is_zero")]
    pub max_replicas: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub platforms: Vec<Platform>,
}

/// Where tasks should run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Preference {
    pub spread: Option<Spread>,
}

/// A preference to spread tasks evenly over the values of a label.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Spread {
    pub spread_descriptor: String,
}

keyword! {
    /// The states of a task, in order. A task never returns to an earlier state.
    TaskState, "invalid task state: {:?}": New = "new", Pending = "pending", Assigned = "assigned",
    Accepted = "accepted", Preparing = "preparing", Ready = "ready", Starting = "starting", Running = "running",
    Complete = "complete", Shutdown = "shutdown", Failed = "failed", Rejected = "rejected", Remove = "remove",
    Orphaned = "orphaned"
}

impl TaskState {
    /// Whether a task in this state has ended for good.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

/// What was last observed of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskStatus {
    pub timestamp: Timestamp,
    pub state: TaskState,
    #[serde(skip_serializing_if = "is_zero")]
    pub message: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub err: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub container_status: Option<ContainerStatus>,
    pub port_status: PortStatus,
}

/// The container of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerStatus {
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    #[serde(rename = "PID")]
    pub pid: i64,
    pub exit_code: i64,
}

/// Ports published in host mode, with their actual numbers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortStatus {
    #[serde(skip_serializing_if = "is_zero")]
    pub ports: Vec<PortConfig>,
}
