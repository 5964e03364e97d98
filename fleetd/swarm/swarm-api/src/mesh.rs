//! The records that every machine may read in order to route packets and resolve names. They are not part of Docker's
//! API.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::{NetworkSpec, PortConfig, Timestamp};

/// A swarm-scoped network. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    pub id: String,
    pub created_at: Timestamp,
    /// The network's spec. For the driver `overlay`, each entry of `ipam.config` has its subnet and gateway. Other
    /// drivers are node-local.
    pub spec: NetworkSpec,
    /// The VXLAN id of an overlay.
    pub vni: u32,
    /// The UDP port of VXLAN.
    pub data_path_port: u16,
    /// Whether this record represents each engine's own `host` or `bridge` network. Such networks are not listed.
    pub predefined: bool,
}

/// The names, virtual addresses and ingress ports of a service. Its backends are the ready [`Endpoint`]s.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Frontend {
    pub service_id: String,
    pub name: String,
    /// The service's names and virtual IP in each network, by network id.
    pub networks: BTreeMap<String, FrontendNetwork>,
    /// Ingress ports with their allocated numbers.
    pub ports: Vec<PortConfig>,
}

/// A service in one network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FrontendNetwork {
    /// The virtual IP, or `None` with `--endpoint-mode dnsrr`.
    pub vip: Option<Ipv4Addr>,
    pub aliases: Vec<String>,
}

/// An address in use in an overlay network.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    pub network_id: String,
    pub address: Ipv4Addr,
    pub owner: Owner,
    /// The id of the machine that has the address.
    pub machine: String,
    /// The data path address of the endpoint's machine.
    pub host: String,
    /// The container's name.
    pub name: String,
    /// Additional names of this individual address: the short container id, and a plain container's aliases.
    pub aliases: Vec<String>,
    /// Whether the endpoint gets a service's traffic: it is running, healthy, not about to stop, and on a machine that
    /// is up.
    pub ready: bool,
}

/// What holds an [`Endpoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// A task of a service.
    Task { service_id: String, task_id: String },
    /// A plain container, identified by the key of its attach request.
    Container { request: String },
    /// A machine's load balancer. Each machine has one in the ingress network, and one in every network where it has
    /// another endpoint.
    Balancer,
}
