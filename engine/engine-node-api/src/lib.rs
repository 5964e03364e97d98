//! The protocol between the swarm agent and its machine's engine, for operations that the Docker API lacks.
//!
//! | call on the engine's socket | body | response or effect |
//! | --- | --- | --- |
//! | `PUT /_node/networks` | [`Networks`] | [`NetworkErrors`] |
//! | `PUT /_node/keys` | [`encryption::PublicKeys`] | this node's public key, or `null` |
//! | `DELETE /_node/networks` | | removes all swarm networks, and lets all claims to volumes lapse, after the machine has left its swarm |
//! | `POST /_node/drain` | | removes this machine's tasks from its load balancers |
//! | `POST /_node/close` | | makes the routing mesh refuse new connections on this machine |
//! | `GET /_node/attachments` | | a line of [`Attachments`] now and after each change |
//! | `PUT /_node/containers/{id}/files` | a list of [`File`] | mounts the files at the container's next start; read-only, unless a parameter `writable` names the target |
//! | `POST /_node/images/pull` | | pulls as `/images/create` does, but names no image; the last message's `aux` maps names to ids |
//! | `POST /_node/images/{id}/digest?name=NAME@DIGEST` | | gives a copy of such an image its digest |
//! | `GET /_node/ports` | | a list of [`IngressPort`] |
//! | `GET /_node/volumes` | | [`volumes::Holdings`] |
//! | `POST /_node/volumes` | [`volumes::Change`] | performs the change |
//! | `PUT /_node/staging/{name}` | | the path of a directory that can be installed as a volume |
//! | `GET /_node/pod-containers` | | a [`volumes::PodContainer`] for each that runs with a local PersistentVolume |
//! | `POST /_node/pod-containers/{id}/pause`, `…/unpause` | | freezes or thaws one of them |
//!
//! The agent sends the keys whenever they change. While any network is encrypted, it also sends the keys after each
//! change of the networks. The effects of `drain` and `close` last until the next `PUT /_node/networks`.
//!
//! Each message carries the complete state or can be repeated, so either side may restart at any time.

pub mod encryption;
pub mod volumes;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use engine_api::network::NetworkCreate;
use serde::{Deserialize, Serialize};

/// The label that holds the id of a container's task.
pub const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// The message in [`NetworkErrors`] for a new network that has to wait, because a removed network still holds the same
/// name or VNI.
pub const NETWORK_PENDING: &str =
    "the tasks in a removed network of the same name or VXLAN id are still stopping";

/// The prefix of the warning in `GET /info` about a full data root.
pub const DISK_FULL: &str = "WARNING: The disk of ";

/// The swarm networks that a machine takes part in.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Networks {
    /// The networks, by ID.
    pub networks: BTreeMap<String, Network>,
    /// The reasons why [`Attachments`] were denied an address, by attachment key.
    pub denied: BTreeMap<String, String>,
}

/// The errors from setting up networks, keyed by network ID, or by service ID for a published port.
pub type NetworkErrors = BTreeMap<String, String>;

/// A swarm network. Unless its driver is `overlay`, it is local to each machine and has only a spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    pub spec: NetworkCreate,
    /// The creation time, in nanoseconds since 1970.
    pub created: i64,
    /// The VXLAN network identifier, with [`encryption::MARK`] if the network is encrypted.
    pub vni: u32,
    /// The UDP port of VXLAN.
    pub port: u16,
    /// The network's endpoints on all machines.
    pub endpoints: Vec<Endpoint>,
    pub services: Vec<Service>,
}

impl Network {
    /// Whether the network spans machines.
    pub fn is_overlay(&self) -> bool {
        self.spec.driver == "overlay"
    }

    /// The address that `owner` has on this machine.
    pub fn local_address(&self, owner: &Owner) -> Option<Ipv4Addr> {
        self.endpoints
            .iter()
            .find(|endpoint| endpoint.local && endpoint.owner == *owner)
            .map(|found| found.address)
    }

    /// Whether a container of this machine has an address in the network.
    pub fn has_local_containers(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.local && endpoint.owner != Owner::Balancer)
    }

    /// Whether a container can join the network. That requires the network to have an address for the container, and
    /// another for this machine's load balancer.
    pub fn admits(&self, owner: &Owner) -> bool {
        self.local_address(owner).is_some() && self.local_address(&Owner::Balancer).is_some()
    }
}

/// An address in use in an overlay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: Ipv4Addr,
    pub owner: Owner,
    /// The data path address of the endpoint's machine.
    pub host: IpAddr,
    /// Whether the endpoint is on this machine.
    pub local: bool,
    /// The container's name, then its aliases.
    pub names: Vec<String>,
}

/// The owner of an [`Endpoint`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// A task, by its ID.
    Task(String),
    /// A standalone container, identified by its key in [`Attachments`].
    Attachment(String),
    /// A machine's load balancer.
    Balancer,
}

/// A service in one overlay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    pub id: String,
    pub name: String,
    pub aliases: Vec<String>,
    /// The service's virtual IP. If there is none, the service's names resolve to its backends.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The published ports, which exist only in the ingress network.
    pub ports: Vec<Port>,
    /// The tasks that take new connections.
    pub backends: Vec<Ipv4Addr>,
}

/// A port of the routing mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// Whether the protocol is UDP rather than TCP.
    pub udp: bool,
    pub published: u16,
    pub target: u16,
}

/// A port of the routing mesh that is open on this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPort {
    /// The service's name.
    pub service: String,
    #[serde(flatten)]
    pub port: Port,
}

/// The address requests of standalone containers, both granted and pending. A key is never reused.
pub type Attachments = BTreeMap<String, Attachment>;

/// A standalone container's request for an address in an attachable overlay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// The network's name, ID or ID prefix.
    pub network: String,
    pub container_id: String,
    pub name: String,
    pub aliases: Vec<String>,
    /// The address requested with `docker run --ip`.
    pub address: Option<Ipv4Addr>,
}

/// A secret or config. The engine keeps it in memory until the container stops.
#[derive(Clone, Serialize, Deserialize)]
pub struct File {
    /// An absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// The file's content in base64.
    pub content: String,
}
