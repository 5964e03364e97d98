//! What a workstation can do with a machine, as far as that depends on how the machine came into its cluster. Code asks
//! for the capability that it needs, and only this module derives the capabilities from the kind of record.

use machine_types::{MachineName, Record};

use crate::joined::{Membership, Origin};

/// The capabilities of one machine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Capabilities {
    /// The id in the machine's cluster certificate.
    pub fleet_id: String,
    /// Whether rmachine installed and named the machine, on any workstation. If so, it can provision the machine again,
    /// and the machine has a use outside its cluster.
    pub can_be_provisioned: bool,
    /// Whether this workstation may find a member of the store on the machine.
    pub may_serve_store: bool,
    /// The cluster from which the record can be rebuilt. Such a record holds no keys, and may be deleted at any time.
    pub cached_from: Option<MachineName>,
    /// How the machine's creator reaches it, if that is another workstation.
    pub origin: Option<Origin>,
    /// Whether the options with which the machine was created are known here.
    pub has_options: bool,
    /// Whether the workstation reaches the machine at its cluster address, which nothing but the record knows.
    pub(crate) is_reached_at_cluster_address: bool,
}

impl Capabilities {
    pub fn of(record: &Record) -> Self {
        let Some(member) = Membership::of(record) else {
            return Self {
                fleet_id: record.id.simple().to_string(),
                can_be_provisioned: true,
                may_serve_store: true,
                cached_from: None,
                origin: None,
                has_options: true,
                is_reached_at_cluster_address: false,
            };
        };
        Self {
            is_reached_at_cluster_address: !member.needs_gateway()
                && member.host() == member.address.to_string(),
            fleet_id: member.id,
            can_be_provisioned: member.origin.is_some(),
            may_serve_store: member.serves_store,
            cached_from: Some(member.cluster),
            origin: member.origin,
            has_options: member.driver_data.is_some(),
        }
    }
}
