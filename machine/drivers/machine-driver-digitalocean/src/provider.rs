//! Implements the provider calls for a single DigitalOcean droplet.

use std::cell::Cell;
use std::fs;

use machine_cloud::cleanup::{create_once, remove_listed};
use machine_cloud::{
    ApiResult, Call, ClusterNetwork, Firewall, Launch, Owner, Power, Provider, Server, System, optional,
    user_data,
};
use machine_core::driver::{DriverError, MachineDir};
use machine_core::firewall::Rules;
use machine_driver::Resource;
use machine_types::State;
use serde_json::json;

use crate::client::{Client, Rejection};
use crate::config::Adopted;
use crate::{DropletConfig, files};

pub(crate) const DROPLET: &str = "droplet";
pub(crate) const KEY: &str = "ssh_key";
/// The key of the droplet's region in its record.
pub(crate) const REGION: &str = "Region";
/// DigitalOcean's limit on user data, in bytes.
pub(crate) const MAX_USER_DATA: usize = 64 * 1024;

pub(crate) struct DropletProvider {
    pub(crate) config: DropletConfig,
    pub(crate) adopted: Option<Adopted>,
    /// The user data for a distribution's cloud-init.
    pub(crate) user_data: String,
    /// The fingerprint of an existing ssh key in the account. If set, the droplet uses that key instead of a new key.
    pub(crate) existing_key: Option<String>,
    pub(crate) cluster_network: Option<ClusterNetwork>,
    /// The regions that a new droplet may be created in. The list is empty if the region is fixed.
    pub(crate) allowed_regions: &'static [&'static str],
    pub(crate) token: Option<String>,
    /// The droplet's id. While the id is unknown, the droplet is found by its tag.
    droplet: Cell<Option<u64>>,
}

impl DropletProvider {
    pub(crate) fn new(config: DropletConfig, token: Option<String>) -> Self {
        let droplet = Cell::new(Some(config.droplet_id).filter(|id| *id != 0));
        Self {
            config,
            adopted: None,
            user_data: String::new(),
            existing_key: None,
            cluster_network: None,
            allowed_regions: &[],
            token,
            droplet,
        }
    }

    pub(crate) fn client<'a>(&self, call: &'a Call<'a>) -> ApiResult<Client<'a>> {
        let stored = self.adopted.as_ref().map(|adopted| &adopted.token);
        let token = crate::token::find(self.token.as_ref().or(stored))?;
        Client::new(self.config.endpoint(), &token, call)
    }

    fn find_droplet(&self, client: &Client<'_>) -> ApiResult<Option<u64>> {
        Ok(client.droplets_of(&self.config)?.iter().map(|droplet| droplet.id).min())
    }

    /// Creates what a droplet needs in this region, and then the droplet, unless that exists in any region.
    fn create_in(
        &self,
        client: &Client<'_>,
        launch: &Launch<'_>,
        region: &str,
        user_data: &str,
        cluster: Option<Owner>,
    ) -> ApiResult<u64> {
        let call = client.call;
        let machine = launch.machine;
        let tag = self.config.tag();
        let mut config = DropletConfig { region: region.to_owned(), ..self.config.clone() };
        config.tags.extend(launch.owner.tags().into_iter().filter(|other| *other != tag));
        if config.image.contains("://") {
            let _lock = call.lock_imports(machine)?;
            config.image = client.import_image(machine, &config.image, region)?.to_string();
        }
        let vpc = match self.cluster_network.as_ref().zip(cluster) {
            Some((network, owner)) => Some(client.prepare_cluster(machine, network, owner, &mut config)?),
            None => None,
        };
        // Keys cannot be tagged, so the tags go in the key's name. For a droplet without a key, DigitalOcean would
        // email a password.
        let key_name = launch.owner.tags().join(" ");
        self.mark_for_cleanup(machine, &key_name)?;
        let find_key = || client.find_key(&key_name, launch.public_key);
        let key = match &self.existing_key {
            Some(fingerprint) => client.existing_key(fingerprint)?,
            None => {
                create_once(call, machine, KEY, find_key, || client.create_key(&key_name, launch.public_key))?
            }
        };
        let create = || Ok(client.create_droplet(&config, key, user_data, vpc.as_deref())?.id);
        create_once(call, machine, DROPLET, || self.find_droplet(client), create)
    }

    /// Writes the cleanup file. Every release of rmachine needs this file to remove the machine's resources.
    fn mark_for_cleanup(&self, machine: &MachineDir, key_name: &str) -> Result<(), DriverError> {
        let mark = json!({ "endpoint": self.config.endpoint(), "droplet_tag": self.config.tag(), "key_name": key_name });
        machine_store::write_atomic(&machine.dir.join(files::CLEANUP), mark.to_string().as_bytes(), 0o600)
            .map_err(|error| DriverError::failed("could not write the cleanup list").source(error))
    }

    fn resources(&self, client: &Client<'_>, machine: &MachineDir) -> ApiResult<Vec<Resource>> {
        let owner = Owner { machine: machine.id, store: None };
        let tag = &self.config.tag();
        let public_key = fs::read_to_string(machine.dir.join(files::PUBLIC_KEY)).unwrap_or_default();
        let mut droplets = client.droplets_of(&self.config)?;
        if let (true, Some(id)) = (droplets.is_empty(), self.droplet.get()) {
            // The droplet may have lost its tags, so look it up by id.
            droplets.extend(optional(client.droplet(id))?);
        }
        let droplets = droplets.into_iter().map(|droplet| (DROPLET, droplet.id));
        let key = client.find_own_key(tag, &public_key)?.map(|id| (KEY, id));
        Ok(droplets.chain(key).map(|(kind, id)| owner.resource(kind, &id, tag)).collect())
    }

    fn remove_tagged(&self, client: &Client<'_>, machine: &MachineDir) -> ApiResult<()> {
        let delete = |resource: &Resource| match resource.kind.as_str() {
            DROPLET => client.delete_droplet(&resource.id),
            _ => client.delete_key(&resource.id),
        };
        remove_listed(client.call, machine, || self.resources(client, machine), delete)?;
        client.delete_tag(&self.config.tag())
    }
}

impl Provider for DropletProvider {
    fn system(&self) -> System {
        if self.adopted.is_some() || self.config.boots_distribution() {
            System::Linux
        } else {
            System::Hostos
        }
    }

    fn login_user(&self) -> &str {
        &self.config.ssh_user
    }

    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        if self.config.image.is_empty() {
            let hint = "put the file of `rmachine image disk hostos.qcow2.gz` on a web server and add \
                `--digitalocean-image URL`, or use a distribution: `--digitalocean-image ubuntu-24-04-x64`";
            return Err(DriverError::check("DigitalOcean imports images from a URL, and there is none")
                .hint(hint)
                .into());
        }
        let client = self.client(call)?;
        self.existing_key.as_deref().map(|fingerprint| client.existing_key(fingerprint)).transpose()?;
        if let Some(network) = &self.cluster_network {
            let named_region = self.allowed_regions.is_empty().then_some(self.config.region.as_str());
            client.check_cluster(machine, network, self.config.ssh_port, named_region)?;
        }
        self.find_droplet(&client).map(drop)
    }

    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()> {
        let user_data = user_data(launch.ignition.or(Some(&self.user_data)), None, MAX_USER_DATA)?;
        let client = self.client(call)?;
        let machine = launch.machine;
        // The lock is held until the droplet exists, because the cluster's first droplet decides the region of all.
        let entered =
            self.cluster_network.as_ref().map(|network| network.enter(call, machine)).transpose()?;
        let cluster = entered.as_ref().map(|(owner, _lock)| *owner);
        let regions = self.regions(&client, cluster)?;
        let mut previous: Option<String> = None;
        let request = |region: &String| {
            if let Some(refused) = previous.replace(region.clone()) {
                self.leave_region(&client, machine, &refused, cluster)?;
            }
            self.create_in(&client, launch, region, &user_data, cluster)
        };
        let has_members =
            |network: &ClusterNetwork| network.other_members(machine).is_ok_and(|it| !it.is_empty());
        let size = &self.config.size;
        let advice = || client.advice(size, &regions, self.cluster_network.as_ref().is_some_and(has_members));
        let id = call.try_locations(&format!("a `{size}` droplet"), &regions, request, advice)?;
        drop(entered);
        self.droplet.set(Some(id));
        // Names are not unique here, so a request that took effect very late leaves a second droplet.
        client
            .droplets_of(&self.config)?
            .iter()
            .filter(|it| it.id != id)
            .try_for_each(|it| client.delete_droplet(it.id))
    }

    fn server(&self, call: &Call<'_>, _machine: &MachineDir) -> ApiResult<Option<Server>> {
        let client = self.client(call)?;
        if self.droplet.get().is_none() {
            self.droplet.set(self.find_droplet(&client)?);
        }
        let Some(id) = self.droplet.get() else { return Ok(None) };
        Ok(optional(client.droplet(id))?.map(|droplet| Server {
            id: id.to_string(),
            state: match droplet.status.as_str() {
                "active" => State::Running,
                "new" => State::Starting,
                _ => State::Stopped,
            },
            address: droplet.address().and_then(|address| address.parse().ok()),
            private_address: droplet.private_address().and_then(|address| address.parse().ok()),
            ssh_port: self.config.ssh_port,
            ssh_user: self.config.ssh_user.clone(),
            ..Server::default()
        }))
    }

    fn chosen_location(&self, call: &Call<'_>, _machine: &MachineDir) -> ApiResult<Option<(&str, String)>> {
        let (false, Some(id)) = (self.allowed_regions.is_empty(), self.droplet.get()) else {
            return Ok(None);
        };
        Ok(self.client(call)?.droplet(id)?.region().map(|region| (REGION, region)))
    }

    fn power(&self, call: &Call<'_>, _machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()> {
        let action = match power {
            Power::On => "power_on",
            Power::Shutdown => "shutdown",
            Power::Off => "power_off",
        };
        self.client(call)?.act(&server.id, action).or_else(|error| match Rejection::of(&error) {
            // The caller powers off a droplet that stays on.
            Some(cause @ Rejection { status: 200 | 422, .. }) if power == Power::Shutdown => {
                call.warn(format!("the shutdown failed: {}", cause.message));
                Ok(())
            }
            _ => Err(error),
        })
    }

    fn cluster_network(&self) -> Option<(&ClusterNetwork, &dyn Firewall)> {
        Some((self.cluster_network.as_ref()?, self))
    }

    fn can_add_cluster_firewall(&self) -> bool {
        self.cluster_network.is_none() && self.adopted.is_none()
    }

    fn prepare_cluster_firewall(
        &mut self,
        call: &Call<'_>,
        machine: &MachineDir,
        network: &ClusterNetwork,
    ) -> ApiResult<()> {
        let client = self.client(call)?;
        let owner = network.owner(machine)?;
        // The droplet cannot move, so the VPC is only for later droplets, and may be in another region.
        let region = client.region_of_cluster(owner)?.unwrap_or_else(|| self.config.region.clone());
        client.prepare_cluster(
            machine,
            network,
            owner,
            &mut DropletConfig { region, ..self.config.clone() },
        )?;
        self.cluster_network = Some(network.clone());
        Ok(())
    }

    fn apply_cluster_firewall(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let missing = || DriverError::failed("the droplet or its cluster's firewall is missing");
        let network = self.cluster_network.as_ref().ok_or_else(missing)?;
        let client = self.client(call)?;
        let droplet = self.find_droplet(&client)?.ok_or_else(missing)?;
        client.tag_droplet(droplet, network.owner(machine)?)?;
        // A change of no rule waits until the firewall protects the droplet.
        self.change(call, machine, network, &Rules::new(), &Rules::new())
    }

    fn knows(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        Ok(self.adopted.is_some()
            || !machine.dir.join(files::CLEANUP).exists()
            || !self.resources(&self.client(call)?, machine)?.is_empty())
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let mark = machine.dir.join(files::CLEANUP);
        if let Some(adopted) = &self.adopted {
            let client = self.client(call)?;
            self.droplet.get().map_or(Ok(()), |id| client.delete_droplet(id))?;
            adopted.own_key().map_or(Ok(()), |id| client.delete_key(id))?;
        } else if mark.exists() {
            self.remove_tagged(&self.client(call)?, machine)?;
            fs::remove_file(mark)
                .map_err(|error| DriverError::failed("could not delete the cleanup list").source(error))?;
        }
        self.droplet.set(None);
        let Some(network) = &self.cluster_network else { return Ok(()) };
        network.leave(call, machine, |owner| self.client(call)?.remove_cluster(owner))
    }
}
