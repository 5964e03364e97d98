//! What the engine sends to the resolver.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use engine_net::dual_stack::Subnet;
use serde::{Deserialize, Serialize};

/// The names that one container or one overlay network contributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub records: Vec<Record>,
    /// Set for a container: it also sends queries.
    pub client: Option<Client>,
}

/// The names of an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The id of the network whose members can resolve them.
    pub network: String,
    pub address: IpAddr,
    pub names: Vec<String>,
    /// The answer to a reverse query, without the network's name.
    pub reverse: Option<String>,
}

/// A container as a source of queries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Where its network namespace is pinned.
    pub namespace: PathBuf,
    /// Its networks, in the order in which they are searched.
    pub zones: Vec<Zone>,
    /// The servers for all other names.
    pub upstreams: Vec<IpAddr>,
    /// Those of `--dns`, which replace `upstreams` and are queried from the container's namespace.
    #[serde(default)]
    pub named_servers: Vec<IpAddr>,
}

/// A network as one container sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The network's id.
    pub network: String,
    /// The network's name, which may follow any name in it: `db.app`.
    pub name: String,
    /// Reverse queries for these are never forwarded.
    pub subnets: Vec<Subnet>,
    /// `--link`: from a lower-case alias to the name it stands for.
    pub links: BTreeMap<String, String>,
}

/// One line on the socket. Without an entry it removes the key.
#[derive(Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) key: String,
    pub(crate) entry: Option<Entry>,
}
