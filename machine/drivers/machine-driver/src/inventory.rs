//! Resources at a provider, found by their tags.

use machine_core::driver::{Cancel, DriverError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A resource that was created at a provider for one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// The provider's term, such as `server` or `ssh-key`.
    pub kind: String,
    /// The provider's id of the resource.
    pub id: String,
    /// The name shown in the provider's console.
    pub name: String,
    /// The id of the machine that owns the resource. A resource that several machines share has an id derived from its
    /// name instead, and each of those machines records that it uses that id.
    pub machine: Uuid,
    /// The id of the store that created it. Several workstations may share an account.
    pub store: Option<Uuid>,
}

impl Resource {
    /// Returns whether the resource is a server, going by the terms of the built-in drivers' providers.
    #[must_use]
    pub fn is_server(&self) -> bool {
        ["droplet", "instance", "server", "vm"].contains(&self.kind.as_str())
    }
}

/// The tagged resources of one account.
pub trait Inventory {
    /// Every resource that is tagged with a machine id, in an order in which they can be deleted.
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError>;

    /// Names the part of the account that `list` covers, such as a region, unless it covers all of it.
    fn searched_part(&self) -> Option<String> {
        None
    }

    /// Lists the servers that are tagged with this cluster's name, if the driver sets such a tag.
    fn servers_of_cluster(&self, _cancel: &Cancel, _cluster: &str) -> Result<Vec<Resource>, DriverError> {
        Ok(Vec::new())
    }

    /// Deletes a resource, and succeeds if it is gone already.
    fn delete(&self, cancel: &Cancel, resource: &Resource) -> Result<(), DriverError>;
}
