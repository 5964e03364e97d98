//! The records that the leader and a machine exchange through the store. They are not part of Docker's API.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::{ContainerSpec, Driver, Labels, NodeDescription, PortConfig, ResourceRequirements, TaskState};

/// The status message of a task that exited with 0 while no agent watched it. The exit may be the task's answer to the
/// shutdown of its machine, so a service with the restart condition `on-failure` gets a new task.
pub const FINISHED_UNWATCHED: &str = "finished while its node was stopped";

/// The record that a machine publishes under its lease. The node counts as in contact for as long as this record
/// exists.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Presence {
    pub description: NodeDescription,
    /// The advertised IP address, without a port.
    pub addr: String,
    /// The address for VXLAN packets. If it is empty, `addr` is used.
    pub data_path_addr: String,
    /// Whether the node's engine does not answer. Such a node gets no new tasks, but keeps its current tasks, whose
    /// containers keep running.
    pub engine_down: bool,
}

/// Everything that a machine needs to run a task. Only `desired` ever changes. When the assignment is deleted, the
/// machine stops and removes the container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assignment {
    pub task_id: String,
    pub service_id: String,
    /// The container's name: `SERVICE.SLOT.TASK`.
    pub name: String,
    /// `Ready` (create, do not start), `Running` or `Shutdown` (stop, keep the container).
    pub desired: TaskState,
    /// The container's spec, with templates expanded, the `com.docker.swarm.*` labels added and the stop grace period
    /// set.
    pub container: ContainerSpec,
    pub resources: ResourceRequirements,
    pub log_driver: Option<Driver>,
    /// The value of `X-Registry-Auth` for the pull, or empty.
    pub registry_auth: String,
    /// The task's interfaces, with the ingress network first.
    pub networks: Vec<Interface>,
    /// Ports published in host mode; a published port of 0 lets the engine choose.
    pub host_ports: Vec<PortConfig>,
    /// Secrets and configs.
    pub files: Vec<File>,
}

/// A task's attachment to one network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Interface {
    /// The id of a [`Network`](crate::mesh::Network).
    pub network_id: String,
    /// The task's address, or `None` if the network's driver is not `overlay`.
    pub address: Option<Ipv4Addr>,
    pub aliases: Vec<String>,
    pub driver_options: Labels,
}

/// A secret or config in a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct File {
    /// The id of the secret or config. A manager sends the content, with templates expanded, on request.
    pub id: String,
    /// The file's absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// A plain container's request for an address in an attachable network. The address stays allocated until the request
/// is deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachRequest {
    pub network_id: String,
    pub container_id: String,
    pub name: String,
    pub aliases: Vec<String>,
    /// The address requested with `docker run --ip`.
    pub address: Option<Ipv4Addr>,
}

/// The leader's response to an [`AttachRequest`]: the address, or why there is none.
pub type Grant = Result<Ipv4Addr, String>;

/// A task whose log a manager collects. All fields are ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSource {
    pub task: String,
    pub service: String,
    pub node: String,
    pub machine: String,
}
