//! The droplets and ssh keys of an account that belong to machines, for `rmachine gc`.

use machine_cloud::Owner;
use machine_core::driver::{Cancel, DriverError};
use machine_driver::{Inventory, Resource};
use serde::Deserialize;

use crate::DigitalOceanDriver;

const DROPLET: &str = "droplet";
const DROPLETS: &str = "/v2/droplets";
const KEYS: &str = "/v2/account/keys";

#[derive(Deserialize)]
struct Object {
    id: u64,
    name: String,
    /// Keys have none, and carry them in their name.
    tags: Option<Vec<String>>,
}

impl Inventory for DigitalOceanDriver {
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        let ((runtime, api), mut resources) = (self.api()?, Vec::new());
        for (kind, path) in [(DROPLET, DROPLETS), ("ssh_key", KEYS)] {
            cancel.check()?;
            let objects = runtime.block_on(api.list::<Object>(&format!("{path}?"), &format!("{kind}s")));
            for Object { id, name, tags } in
                objects.map_err(|error| DriverError::failed(error.to_string()))?
            {
                let owner = Owner::from_tags(&tags.map_or_else(|| name.clone(), |tags| tags.join(" ")));
                resources.extend(owner.map(|owner| owner.resource(kind, &id, &name)));
            }
        }
        Ok(resources)
    }

    fn delete(&self, cancel: &Cancel, Resource { kind, id, .. }: &Resource) -> Result<(), DriverError> {
        cancel.check()?;
        let ((runtime, api), path) = (self.api()?, if kind == DROPLET { DROPLETS } else { KEYS });
        let deleted = runtime.block_on(api.delete(&format!("{path}/{id}"), &format!("remove {kind} {id}")));
        deleted.map_err(|error| DriverError::failed(error.to_string()))
    }
}
