//! Machines that joined a cluster by themselves: by PXE, with a token or by discovery. Machines that another
//! workstation created are reached in the same way.
//!
//! rmachine gave these machines no keys, and a diskless machine has new keys after each boot. However, each machine has
//! a cluster certificate that contains its id, and a fleetd that connects an administrator to its engine. This module
//! relies on that connection (`link`), so it needs no quorum and nothing in the machine's config:
//!
//! | module | provides |
//! | --- | --- |
//! | `driver` | state and restarts |
//! | `login` | the ssh host key, and a login key on the machine |
//! | [`provider`] | the driver that created another workstation's machine |
//! | [`relay`] | ports on this workstation for Docker and ssh clients |
//!
//! `machine_cluster::joined` creates the records of these machines.

mod driver;
mod link;
pub(crate) mod login;
pub mod provider;
pub mod relay;

use std::net::Ipv4Addr;

pub(crate) use driver::KINDS;
use machine_types::{MachineName, Record};
use serde::{Deserialize, Serialize};

/// The driver of machines that booted from the network.
pub const PXE: &str = "pxe";
/// The driver of joined machines that did not boot from the network.
pub const JOINED: &str = "joined";

/// The driver's data in the record of a joined machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Membership {
    pub cluster: MachineName,
    /// The id in the machine's certificate. It is not a UUID for a node that `docker swarm join` added.
    #[serde(rename = "MemberID")]
    pub id: String,
    /// The address at which other members reach the machine.
    #[serde(rename = "IPAddress")]
    pub address: Ipv4Addr,
    /// Whether the machine's address is on the cluster's switch, which this workstation reaches only through another
    /// machine.
    pub on_switch: bool,
    /// Whether the machine is a manager whose store this workstation can query.
    pub serves_store: bool,
    /// How the machine's creator reaches it, if another workstation created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The data of the driver that created the machine, if the cluster has shown it to this administrator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver_data: Option<serde_json::Value>,
}

/// How the workstation that created a machine reaches it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Origin {
    /// The driver that created the machine.
    pub driver: String,
    /// The machine's host name or address, if it differs from the address at which the members reach the machine.
    pub host: Option<String>,
    pub ssh_user: String,
    pub ssh_port: Option<u16>,
    /// The cloud driver's data about the server; see [`provider::shared_data`].
    pub server: Option<serde_json::Value>,
    /// The further names that the machine's certificate must have: those of `--tls-san`, and its private address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

impl Origin {
    /// Returns whether the machine is a server or a virtual machine that its driver created, and that `rm` must
    /// therefore delete. A host that existed before the machine outlives it.
    #[must_use]
    pub fn is_server(&self) -> bool {
        !["generic", "metal", "none"].contains(&self.driver.as_str())
    }
}

impl Membership {
    /// Creates the membership of a worker that this workstation reaches directly.
    pub fn new(cluster: MachineName, id: String, address: Ipv4Addr) -> Self {
        Self { cluster, id, address, on_switch: false, serves_store: false, origin: None, driver_data: None }
    }

    /// Returns the host at which this workstation reaches the machine.
    pub(crate) fn host(&self) -> String {
        self.origin
            .as_ref()
            .and_then(|origin| origin.host.clone())
            .unwrap_or_else(|| self.address.to_string())
    }

    /// Returns whether this workstation reaches the machine only through another machine of its cluster.
    pub(crate) fn needs_gateway(&self) -> bool {
        self.on_switch
    }

    /// Changes the membership in a record, and returns whether the record has one.
    pub fn update(record: &mut Record, change: impl FnOnce(&mut Self)) -> bool {
        let Some(mut member) = Self::of(record) else { return false };
        change(&mut member);
        record.driver = serde_json::json!(member);
        true
    }

    fn ssh_port(&self) -> u16 {
        self.origin.as_ref().and_then(|origin| origin.ssh_port).unwrap_or(link::SSH_PORT)
    }

    /// Returns the membership in a machine's record, or `None` unless the machine's driver is `pxe` or `joined`.
    pub fn of(record: &Record) -> Option<Self> {
        if ![PXE, JOINED].contains(&record.driver_name.as_str()) {
            return None;
        }
        Self::deserialize(&record.driver).ok()
    }
}
