//! Bodies of Docker's calls about membership, and of the calls between nodes.

use serde::{Deserialize, Serialize};
use swarm_api::{Availability, Swarm, SwarmSpec};

/// The body of `POST /swarm/init` and `POST /swarm/join`. Each endpoint uses only some of the fields.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EntryRequest {
    pub listen_addr: String,
    pub advertise_addr: String,
    pub data_path_addr: String,
    pub availability: Availability,
    pub data_path_port: u32,
    pub force_new_cluster: bool,
    pub auto_lock_managers: bool,
    pub default_addr_pool: Option<Vec<String>>,
    pub subnet_size: u32,
    pub spec: SwarmSpec,
    pub remote_addrs: Vec<String>,
    pub join_token: String,
}

/// The body of `POST /swarm/unlock` and the response of `GET /swarm/unlockkey`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnlockKey {
    pub unlock_key: String,
}

/// The `Swarm` field of the response to `GET /info`.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Info {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    pub local_node_state: &'static str,
    pub control_available: bool,
    pub error: String,
    pub remote_managers: Option<Vec<RemoteManager>>,
    #[serde(flatten)]
    pub manager: Option<ManagerInfo>,
}

/// The fields of [`Info`] that only a manager with a quorum reports.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerInfo {
    pub nodes: usize,
    pub managers: usize,
    pub cluster: Swarm,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<&'static str>,
}

/// A manager in [`Info`].
#[derive(Serialize)]
pub struct RemoteManager {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    #[serde(rename = "Addr")]
    pub addr: String,
}

/// What a node that has just joined needs to reach the store.
#[derive(Serialize, Deserialize)]
pub struct Registration {
    /// The trusted root certificates.
    pub roots: Vec<String>,
    /// Where the store serves clients.
    pub stores: Vec<std::net::SocketAddr>,
}
