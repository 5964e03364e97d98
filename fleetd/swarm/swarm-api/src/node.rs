//! Nodes: the machines of the cluster as Docker's clients see them.

use serde::{Deserialize, Serialize};

use crate::{Labels, Timestamp, TlsInfo, Version, is_zero};

/// A node with its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: NodeStatus,
    #[serde(skip_serializing_if = "is_zero")]
    pub manager_status: Option<ManagerStatus>,
}

/// The user's settings for a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub labels: Labels,
    pub role: NodeRole,
    pub availability: Availability,
}

keyword! {
    /// Whether a node takes part in managing the cluster.
    NodeRole, "invalid Role: {:?}": Worker = "worker", Manager = "manager"
}

keyword! {
    /// Whether a node takes new tasks, only keeps its tasks, or gives them up.
    Availability, "invalid Availability: {:?}": Active = "active", Pause = "pause", Drain = "drain"
}

/// What a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeDescription {
    #[serde(skip_serializing_if = "is_zero")]
    pub hostname: String,
    pub platform: Platform,
    pub resources: Resources,
    pub engine: EngineDescription,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
}

/// A CPU architecture and an operating system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Platform {
    #[serde(skip_serializing_if = "is_zero")]
    pub architecture: String,
    #[serde(rename = "OS", skip_serializing_if = "is_zero")]
    pub os: String,
}

/// The capacity of a node, or the reservation of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resources {
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
    pub nano_cpus: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_bytes: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub generic_resources: Vec<GenericResource>,
}

/// A user-defined resource; one of the fields is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GenericResource {
    #[serde(skip_serializing_if = "is_zero")]
    pub named_resource_spec: Option<NamedResource>,
    #[serde(skip_serializing_if = "is_zero")]
    pub discrete_resource_spec: Option<DiscreteResource>,
}

/// One item of a kind, such as a GPU by its id.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NamedResource {
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub value: String,
}

/// A number of items of a kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DiscreteResource {
    #[serde(skip_serializing_if = "is_zero")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub value: i64,
}

/// The engine of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineDescription {
    #[serde(skip_serializing_if = "is_zero")]
    pub engine_version: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub labels: Labels,
    #[serde(skip_serializing_if = "is_zero")]
    pub plugins: Vec<Plugin>,
}

/// A driver that an engine has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugin {
    /// `Volume`, `Network` or `Log`.
    #[serde(rename = "Type", skip_serializing_if = "is_zero")]
    pub kind: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
}

/// Whether a node is in contact with the managers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeStatus {
    pub state: NodeState,
    #[serde(skip_serializing_if = "is_zero")]
    pub message: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub addr: String,
}

keyword! {
    /// The state in a [`NodeStatus`]: whether the node is in contact with the managers.
    NodeState, "invalid node state: {:?}": Unknown = "unknown", Ready = "ready", Down = "down"
}

/// A manager's status as a member of the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ManagerStatus {
    #[serde(skip_serializing_if = "is_zero")]
    pub leader: bool,
    pub reachability: Reachability,
    #[serde(skip_serializing_if = "is_zero")]
    pub addr: String,
}

keyword! {
    /// Whether a manager answers its peers.
    Reachability, "invalid reachability: {:?}":
    Unknown = "unknown", Reachable = "reachable", Unreachable = "unreachable"
}
