//! Lists the resources of machines and clusters in an account, for `rmachine gc`.

use machine_cloud::{Call, Owner, Timing};
use machine_core::driver::{Cancel, DriverError};
use machine_driver::{Inventory, Resource};
use serde::Deserialize;

use crate::cluster::in_use;
use crate::droplets::DROPLETS;
use crate::images::IMAGE;
use crate::keys::KEYS;
use crate::provider::{DROPLET, DropletProvider, KEY};

pub(crate) struct Account {
    pub(crate) provider: DropletProvider,
    pub(crate) timing: Timing,
}

#[derive(Deserialize)]
struct Object {
    id: u64,
    name: String,
    /// The resource's tags. Ssh keys cannot be tagged, and carry the tags in their name.
    tags: Option<Vec<String>>,
}

impl Inventory for Account {
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        let call = Call { cancel, observer: None, timing: self.timing };
        let client = self.provider.client(&call)?;
        let mut resources = Vec::new();
        for (kind, path, query) in
            [(DROPLET, DROPLETS, ""), (DROPLET, DROPLETS, "type=gpus&"), (KEY, KEYS, "")]
        {
            for Object { id, name, tags } in client.list(&format!("{path}?{query}"), &format!("{kind}s"))? {
                let owner = Owner::from_tags(&tags.map_or_else(|| name.clone(), |tags| tags.join(" ")));
                resources.extend(owner.map(|owner| owner.resource(kind, &id, &name)));
            }
        }
        resources.extend(client.imported_images()?);
        resources.extend(client.cluster_resources()?);
        Ok(resources)
    }

    fn delete(&self, cancel: &Cancel, resource: &Resource) -> Result<(), DriverError> {
        let Resource { kind, id, machine, .. } = resource;
        let call = Call { cancel, observer: None, timing: self.timing };
        let client = self.provider.client(&call)?;
        match kind.as_str() {
            DROPLET => client.delete_droplet(id)?,
            IMAGE => client.delete(&format!("/v2/images/{id}"))?,
            KEY => return Ok(client.delete_key(id)?),
            _ => {
                let is_gone = client.delete_unused(resource)?;
                let hint = "DigitalOcean's control panel shows what uses it";
                return if is_gone { Ok(()) } else { Err(DriverError::failed(in_use(resource)).hint(hint)) };
            }
        }
        Ok(client.delete_tag(&Owner { machine: *machine, store: None }.unique_name())?)
    }
}
