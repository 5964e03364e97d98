//! The droplets and ssh keys of an account that belong to machines, for `rmachine gc`.

use machine_cloud::{Call, Owner, Timing};
use machine_core::driver::{Cancel, DriverError};
use machine_driver::{Inventory, Resource};
use serde::Deserialize;

use crate::droplets::DROPLETS;
use crate::keys::KEYS;
use crate::provider::{DROPLET, DropletProvider, KEY};

pub(crate) struct Account(pub(crate) DropletProvider, pub(crate) Timing);

#[derive(Deserialize)]
struct Object {
    id: u64,
    name: String,
    /// Keys have none, and carry them in their name.
    tags: Option<Vec<String>>,
}

impl Inventory for Account {
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        let call = Call { cancel, observer: None, timing: self.1 };
        let (client, mut resources) = (self.0.client(&call)?, Vec::new());
        for (kind, path, query) in
            [(DROPLET, DROPLETS, ""), (DROPLET, DROPLETS, "type=gpus&"), (KEY, KEYS, "")]
        {
            for Object { id, name, tags } in client.list(&format!("{path}?{query}"), &format!("{kind}s"))? {
                let owner = Owner::from_tags(&tags.map_or_else(|| name.clone(), |tags| tags.join(" ")));
                resources.extend(owner.map(|owner| owner.resource(kind, &id, &name)));
            }
        }
        Ok(resources)
    }

    fn delete(
        &self,
        cancel: &Cancel,
        Resource { kind, id, machine, .. }: &Resource,
    ) -> Result<(), DriverError> {
        let call = Call { cancel, observer: None, timing: self.1 };
        let client = self.0.client(&call)?;
        if kind != DROPLET {
            return Ok(client.delete_key(id)?);
        }
        client.delete_droplet(id)?;
        Ok(client.delete_tag(&Owner { machine: *machine, store: None }.unique_name())?)
    }
}
