//! The types for services. A service defines what to run, how many copies to run, and how to update them.

use serde::{Deserialize, Serialize};

use crate::{
    EndpointSpec, Labels, Nanos, NetworkAttachmentConfig, ServiceEndpoint, TaskSpec, Timestamp, Version,
    is_zero,
};

/// A service with its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: ServiceSpec,
    #[serde(skip_serializing_if = "is_zero")]
    pub previous_spec: Option<ServiceSpec>,
    pub endpoint: ServiceEndpoint,
    #[serde(skip_serializing_if = "is_zero")]
    pub update_status: Option<UpdateStatus>,
    #[serde(skip_serializing_if = "is_zero")]
    pub service_status: Option<ServiceStatus>,
    #[serde(skip_serializing_if = "is_zero")]
    pub job_status: Option<JobStatus>,
}

/// The user's settings for a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub labels: Labels,
    pub task_template: TaskSpec,
    pub mode: ServiceMode,
    #[serde(skip_serializing_if = "is_zero")]
    pub update_config: Option<UpdateConfig>,
    #[serde(skip_serializing_if = "is_zero")]
    pub rollback_config: Option<UpdateConfig>,
    /// The networks as older clients specify them. They apply if the task template has none.
    #[serde(skip_serializing_if = "is_zero")]
    pub networks: Vec<NetworkAttachmentConfig>,
    #[serde(skip_serializing_if = "is_zero")]
    pub endpoint_spec: Option<EndpointSpec>,
}

/// The mode of a service. Exactly one field is set in a valid spec.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceMode {
    #[serde(skip_serializing_if = "is_zero")]
    pub replicated: Option<Replicated>,
    #[serde(skip_serializing_if = "is_zero")]
    pub global: Option<Empty>,
    #[serde(skip_serializing_if = "is_zero")]
    pub replicated_job: Option<ReplicatedJob>,
    #[serde(skip_serializing_if = "is_zero")]
    pub global_job: Option<Empty>,
}

/// An empty JSON object, for fields that matter only by being present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Empty {}

/// The service mode that keeps a given number of tasks running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Replicated {
    #[serde(skip_serializing_if = "is_zero")]
    pub replicas: Option<u64>,
}

/// The service mode that runs a given number of tasks to completion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReplicatedJob {
    #[serde(skip_serializing_if = "is_zero")]
    pub max_concurrent: Option<u64>,
    #[serde(skip_serializing_if = "is_zero")]
    pub total_completions: Option<u64>,
}

/// How an update or a rollback proceeds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateConfig {
    /// The number of tasks to update at a time. 0 means all at once.
    pub parallelism: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub delay: Nanos,
    pub failure_action: FailureAction,
    #[serde(skip_serializing_if = "is_zero")]
    pub monitor: Nanos,
    pub max_failure_ratio: Ratio,
    pub order: UpdateOrder,
}

/// A share between 0 and 1, printed as Go prints it: `0`, not `0.0`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub f64);

impl Serialize for Ratio {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.fract() == 0.0 {
            serializer.serialize_i64(self.0 as i64)
        } else {
            serializer.serialize_f64(self.0)
        }
    }
}

keyword! {
    /// What happens when too many updated tasks fail.
    FailureAction, "unrecognized update failure action {}":
    Pause = "pause", Continue = "continue", Rollback = "rollback"
}

keyword! {
    /// Whether the old task stops before the new one starts.
    UpdateOrder, "unrecognized update order {}": StopFirst = "stop-first", StartFirst = "start-first"
}

keyword! {
    /// How far an update has come.
    UpdateState, "invalid update state: {:?}": Updating = "updating", Paused = "paused", Completed = "completed",
    RollbackStarted = "rollback_started", RollbackPaused = "rollback_paused",
    RollbackCompleted = "rollback_completed"
}

/// The latest update or rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: UpdateState,
    #[serde(skip_serializing_if = "is_zero")]
    pub started_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_zero")]
    pub completed_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_zero")]
    pub message: String,
}

/// The counts of `docker service ls`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceStatus {
    pub running_tasks: u64,
    pub desired_tasks: u64,
    pub completed_tasks: u64,
}

/// The latest run of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JobStatus {
    pub job_iteration: Version,
    pub last_execution: Timestamp,
}
