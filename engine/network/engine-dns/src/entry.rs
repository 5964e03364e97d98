//! The messages that the engine sends to the resolver process.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use engine_net::dual_stack::Subnet;
use serde::{Deserialize, Serialize};

/// The names that one container or one overlay network contributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub records: Vec<Record>,
    /// The settings for the entry's own queries. Only containers have them.
    pub client: Option<Client>,
}

/// The names of an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The id of the network whose members can resolve the names.
    pub network: String,
    pub address: IpAddr,
    pub names: Vec<String>,
    /// The answer to a reverse query, without the network's name.
    pub reverse: Option<String>,
}

/// A container as a source of queries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// The path at which the container's network namespace is pinned.
    pub namespace: PathBuf,
    /// The container's networks, in search order.
    pub zones: Vec<Zone>,
    /// The upstream servers, for names that are in none of the zones.
    pub upstreams: Vec<IpAddr>,
    /// The servers from `--dns`, which replace `upstreams` and are queried from the container's namespace.
    #[serde(default)]
    pub named_servers: Vec<IpAddr>,
}

/// A network as one container sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The network's id.
    pub network: String,
    /// The network's name, which can be used as a domain suffix, as in `db.app`.
    pub name: String,
    /// The network's subnets. Reverse queries for them are never forwarded.
    pub subnets: Vec<Subnet>,
    /// The aliases of `--link`, in lower case, each with the name that it stands for.
    pub links: BTreeMap<String, String>,
}

/// An update that is sent as one line on the socket. An update without an entry removes the key.
#[derive(Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) key: String,
    pub(crate) entry: Option<Entry>,
}
