//! Implements the provider calls for EC2's servers and tagged resources. Volumes and interfaces are deleted with their
//! instance.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::ArgMatches;
use clap::parser::ValueSource;
use machine_cloud::{
    ApiResult, Call, Cloud, Launch, Power, Provider, Server, System, binary_user_data, cleanup, optional,
};
use machine_core::driver::{DriverError, MachineDir};
use machine_core::firewall::Rules;
use machine_driver::flags::invalid;
use machine_driver::{Arch, CreateRequest, DriverInfo, Resource, Scope, Sizing};
use machine_types::State;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use crate::api::{Api, Query, Tags};
use crate::firewall::{self, Group};
use crate::own_image::{self, OwnImage};
use crate::settings::ZONE;
use crate::{AmazonEc2, image, launch, network, ports};

pub(crate) const INSTANCE: &str = "instance";
pub(crate) const KEY_PAIR: &str = "key-pair";
pub(crate) const GROUP: &str = "security-group";
pub(crate) const IMAGE: &str = "image";
pub(crate) const SNAPSHOT: &str = "snapshot";
/// The key of the tag with the name of the cluster that an instance was created in.
pub(crate) const CLUSTER_TAG: &str = "rmachine-cluster";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservation {
    instances_set: Vec<Instance>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Instance {
    pub(crate) instance_id: String,
    #[serde(default)]
    pub(crate) vpc_id: String,
    instance_state: InstanceState,
    #[serde(default)]
    placement: Value,
    pub(crate) ip_address: Option<IpAddr>,
    pub(crate) private_ip_address: Option<IpAddr>,
    #[serde(default)]
    group_set: Vec<Group>,
    #[serde(default)]
    network_interface_set: Vec<Interface>,
    #[serde(default)]
    tag_set: Tags,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Interface {
    #[serde(default)]
    group_set: Vec<Group>,
}

impl Instance {
    pub(crate) fn group_ids(&self) -> BTreeSet<&str> {
        let of_interface = self.network_interface_set.iter().take(1).flat_map(|it| &it.group_set);
        self.group_set.iter().chain(of_interface).map(|group| group.group_id.as_str()).collect()
    }
}

#[derive(Deserialize)]
struct InstanceState {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyPair {
    key_name: String,
    #[serde(default)]
    tag_set: Tags,
}

/// Lists instances, without the terminated ones that EC2 still shows for a while.
pub(crate) fn instances(api: &Api<'_>, query: Query) -> ApiResult<Vec<Instance>> {
    let all = api.list::<Reservation>(&query, "reservationSet")?.into_iter().flat_map(|it| it.instances_set);
    Ok(all.filter(|instance| instance.instance_state.name != "terminated").collect())
}

pub(crate) fn key_pairs(api: &Api<'_>, machine: Option<Uuid>) -> ApiResult<Vec<KeyPair>> {
    api.list(&Query::new("DescribeKeyPairs").owned_by(machine), "keySet")
}

fn query_of(settings: &AmazonEc2, machine: &MachineDir) -> Query {
    match settings.adopted.as_ref().map(|adopted| &adopted.instance) {
        Some(Some(id)) => Query::new("DescribeInstances").filter("instance-id", id),
        _ => Query::new("DescribeInstances").owned_by(Some(machine.id)),
    }
}

fn instance_of(api: &Api<'_>, machine: &MachineDir) -> ApiResult<Option<Instance>> {
    Ok(instances(api, query_of(api.settings, machine))?.pop())
}

fn existing_instance(api: &Api<'_>, machine: &MachineDir) -> ApiResult<Instance> {
    let name = &machine.name;
    instance_of(api, machine)?.ok_or_else(|| {
        let hint =
            format!("check that the credentials are those of its account, or run `rmachine rm {name}`");
        DriverError::failed(format!("the account has no instance of `{name}`")).hint(hint).into()
    })
}

pub(crate) fn delete(api: &Api<'_>, kind: &str, id: &str) -> ApiResult<()> {
    let query = match kind {
        INSTANCE => Query::new("TerminateInstances").with("InstanceId.1", id),
        KEY_PAIR => Query::new("DeleteKeyPair").with("KeyName", id),
        IMAGE => Query::new("DeregisterImage").with("ImageId", id),
        SNAPSHOT => Query::new("DeleteSnapshot").with("SnapshotId", id),
        _ => {
            // A group cannot be deleted before its instance has terminated.
            let users = Query::new("DescribeInstances").filter("instance.group-id", id);
            api.call.wait_for("the instance to terminate", || {
                Ok(instances(api, users.clone())?.is_empty().then_some(()))
            })?;
            Query::new("DeleteSecurityGroup").with("GroupId", id)
        }
    };
    optional(api.call.retry(|| api.send(&query))).map(drop)
}

fn choose_release(settings: &AmazonEc2, request: &CreateRequest<'_>) -> Result<OwnImage, DriverError> {
    if settings.userdata.is_some() {
        return Err(invalid("rmachine's image takes --ignition instead of --amazonec2-userdata"));
    }
    if settings.http_endpoint == "disabled" {
        return Err(invalid("rmachine's image reads its config from the metadata service")
            .hint("leave out `--amazonec2-http-endpoint disabled`"));
    }
    let workstation = request.workstation;
    let arch =
        workstation.requested_arch().unwrap_or_else(|| image::architecture_by_name(&settings.instance_type));
    let (release, arch) = workstation.release_for(None, Some(arch))?;
    Ok(OwnImage { release, arch })
}

impl Provider for AmazonEc2 {
    fn system(&self) -> System {
        if self.hostos { System::Hostos } else { System::Linux }
    }

    fn server_type(&self, call: &Call<'_>) -> ApiResult<Option<(&str, Arch)>> {
        let at = self.endpoint.as_ref().map(|url| format!(" at {url}")).unwrap_or_default();
        call.step(format!("using the region {}{at}", self.region));
        Ok(Some((&self.instance_type, image::architecture(&Api::new(self, call)?)?)))
    }

    fn check(&self, call: &Call<'_>, _machine: &MachineDir) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        firewall::check(&api, &network::subnets(&api)?[0].vpc_id)?;
        match &self.own_image {
            Some(own) => own.check(&api),
            None => image::find(&api).map(drop),
        }
    }

    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()> {
        launch::create(&Api::new(self, call)?, launch)
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>> {
        Ok(instance_of(&Api::new(self, call)?, machine)?.map(|instance| Server {
            id: instance.instance_id,
            state: match instance.instance_state.name.as_str() {
                "pending" => State::Starting,
                "running" => State::Running,
                "stopping" | "shutting-down" => State::Stopping,
                "stopped" => State::Stopped,
                _ => State::Error,
            },
            address: if self.use_private_address { instance.private_ip_address } else { instance.ip_address },
            private_address: instance.private_ip_address,
            ssh_port: self.ssh_port,
            ssh_user: self.ssh_user.clone(),
            ..Server::default()
        }))
    }

    fn chosen_location(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<(&str, String)>> {
        if !self.any_zone {
            return Ok(None);
        }
        let Some(instance) = instance_of(&Api::new(self, call)?, machine)? else { return Ok(None) };
        let zone = instance.placement["availabilityZone"].as_str().unwrap_or_default();
        Ok(network::letter(&self.region, zone).map(|letter| ("Zone", letter.to_owned())))
    }

    fn power(&self, call: &Call<'_>, _machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()> {
        let query = match power {
            Power::On => Query::new("StartInstances"),
            Power::Shutdown => Query::new("StopInstances"),
            Power::Off => Query::new("StopInstances").with("Force", true),
        };
        Api::new(self, call)?.send(&query.with("InstanceId.1", &server.id)).map(drop)
    }

    /// Reboots the instance. Unlike a stop, a reboot keeps the public address and works for spot instances.
    fn reboot(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        let api = Api::new(self, call)?;
        let Some(instance) = instance_of(&api, machine)? else { return Ok(false) };
        let query = Query::new("RebootInstances").with("InstanceId.1", instance.instance_id);
        call.retry(|| api.send(&query)).map(|_| true)
    }

    fn open_ports(&self, call: &Call<'_>, machine: &MachineDir, ports: &[u16]) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        instance_of(&api, machine)?.map_or(Ok(()), |instance| firewall::open(&api, machine, &instance, ports))
    }

    fn manages_firewall(&self) -> bool {
        !self.security_group_readonly && self.adopted.is_none()
    }

    fn set_cluster_peers(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        members: &[IpAddr],
        workstation: Option<IpAddr>,
    ) -> ApiResult<()> {
        if !self.manages_firewall() {
            return Ok(());
        }
        let api = Api::new(self, call)?;
        firewall::set_cluster_peers(&api, machine, &existing_instance(&api, machine)?, members, workstation)
    }

    fn firewall_rules(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Rules> {
        let api = Api::new(self, call)?;
        ports::list(&api, &existing_instance(&api, machine)?)
    }

    fn change_firewall(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        add: &Rules,
        remove: &Rules,
    ) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        ports::change(&api, machine, &existing_instance(&api, machine)?, add, remove)
    }

    /// Returns the account id, which is read from the owner of the VPCs' default security groups. Asking STS instead
    /// would need a second endpoint.
    fn account(&self, call: &Call<'_>) -> ApiResult<Option<String>> {
        let groups = firewall::groups(&Api::new(self, call)?, |query| query.filter("group-name", "default"))?;
        let mut owners: BTreeSet<String> = groups.into_iter().map(|group| group.owner_id).collect();
        Ok(owners.pop_first().filter(|owner| !owner.is_empty() && owners.is_empty()))
    }

    fn knows(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        let api = Api::new(self, call)?;
        // A terminated instance counts here.
        let is_listed = !api.list::<Reservation>(&query_of(self, machine), "reservationSet")?.is_empty();
        match &self.adopted {
            _ if is_listed => Ok(true),
            Some(adopted) => Ok(adopted.instance.is_none() || self.access_key.is_some()),
            None => cleanup::is_known(call, machine, self),
        }
    }

    fn has_server(&self, call: &Call<'_>, id: &str) -> ApiResult<bool> {
        let query = Query::new("DescribeInstances").filter("instance-id", id);
        Ok(!instances(&Api::new(self, call)?, query)?.is_empty())
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let Some(adopted) = &self.adopted else { return cleanup::remove_all(call, machine, self) };
        let api = Api::new(self, call)?;
        if let Some(id) = &adopted.instance {
            delete(&api, INSTANCE, id)?;
            call.wait_for("the instance to terminate", || {
                Ok(instance_of(&api, machine)?.is_none().then_some(()))
            })?;
        }
        adopted.key_pair.iter().try_for_each(|name| delete(&api, KEY_PAIR, name))
    }
}

impl Cloud for AmazonEc2 {
    const INFO: DriverInfo = DriverInfo {
        name: "amazonec2",
        summary: "an Amazon EC2 instance",
        scope: Scope::Machine,
        sizing: Sizing::Other("choose a size with `--amazonec2-instance-type` and `--amazonec2-root-size`"),
    };
    const SECRETS: &'static [(&'static str, &'static str)] = &[
        ("amazonec2-access-key", "AccessKey"),
        ("amazonec2-secret-key", "SecretKey"),
        ("amazonec2-session-token", "SessionToken"),
    ];

    fn searched_part(&self) -> Option<String> {
        Some(format!("the region {}; `--amazonec2-region` selects another", self.region))
    }

    fn complete(&mut self, flags: &ArgMatches) -> Result<(), DriverError> {
        self.apply_shared(flags)
    }

    fn configure(&mut self, request: &CreateRequest<'_>) -> Result<(), DriverError> {
        self.for_cluster = request.switch.is_some();
        self.cluster = request.workstation.cluster();
        // Templates for docker-machine write `flag=` for a flag that is not set.
        for value in [
            &mut self.ami,
            &mut self.vpc_id,
            &mut self.subnet_id,
            &mut self.keypair_name,
            &mut self.kms_key,
            &mut self.device_name,
        ] {
            value.take_if(|value| value.is_empty());
        }
        let is_default_zone = request.flags.value_source("amazonec2-zone") == Some(ValueSource::DefaultValue);
        self.any_zone = self.subnet_id.is_none() && (is_default_zone || self.zone.is_empty());
        if self.any_zone {
            self.zone = network::zone_of_cluster(request, &self.region).unwrap_or_else(|| ZONE.into());
        }
        self.security_group.retain(|name| !name.is_empty());
        if !self.tags.len().is_multiple_of(2) {
            self.tags.pop_if(|last| last.is_empty());
        }
        if self.security_group_readonly && self.security_group.is_empty() {
            self.security_group.push("docker-machine".into());
        }
        self.use_private_address |= self.private_address_only;
        if !self.tags.len().is_multiple_of(2) {
            return Err(invalid("--amazonec2-tags requires pairs: key1,value1,key2,value2"));
        }
        if self.keypair_name.is_some() && self.ssh_keypath.is_none() {
            return Err(invalid("using --amazonec2-keypair-name also requires --amazonec2-ssh-keypath"));
        }
        if self.ami.is_none() && (self.hostos || request.workstation.wants_hostos()) {
            let root = crate::own_image::ROOT_DEVICE;
            if self.device_name.as_ref().is_some_and(|name| name != root) {
                return Err(invalid(&format!(
                    "our image's root device is {root}: leave out --amazonec2-device-name"
                )));
            }
            self.own_image = Some(choose_release(self, request)?);
            self.hostos = true;
        }
        binary_user_data(None, self.userdata.as_deref(), launch::MAX_USER_DATA)?;
        firewall::public_rules(self).map(drop)
    }

    fn from_docker_machine(data: &Value) -> Option<Self> {
        Self::adopt(data)
    }

    fn resources(&self, call: &Call<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Resource>> {
        let api = Api::new(self, call)?;
        let mut resources = Vec::new();
        let mut add = |tags: &Tags, kind, id: &String, name: &str| {
            resources.extend(tags.owner().map(|owner| owner.resource(kind, id, name)));
        };
        for it in instances(&api, Query::new("DescribeInstances").owned_by(machine))? {
            add(&it.tag_set, INSTANCE, &it.instance_id, it.tag_set.get("Name").unwrap_or_default());
        }
        for it in key_pairs(&api, machine)? {
            add(&it.tag_set, KEY_PAIR, &it.key_name, &it.key_name);
        }
        for it in firewall::groups(&api, |query| query.owned_by(machine))? {
            add(&it.tag_set, GROUP, &it.group_id, &it.group_name);
        }
        if machine.is_none() {
            resources.extend(own_image::resources(&api)?);
        }
        Ok(resources)
    }

    fn servers_of_cluster(&self, call: &Call<'_>, cluster: &str) -> ApiResult<Vec<Resource>> {
        let all = instances(&Api::new(self, call)?, Query::new("DescribeInstances").owned_by(None))?;
        let members = all.iter().filter(|it| it.tag_set.get(CLUSTER_TAG) == Some(cluster));
        let resource = |it: &Instance| {
            Some(it.tag_set.owner()?.resource(
                INSTANCE,
                &it.instance_id,
                it.tag_set.get("Name").unwrap_or_default(),
            ))
        };
        Ok(members.filter_map(resource).collect())
    }

    fn delete(&self, call: &Call<'_>, resource: &Resource) -> ApiResult<()> {
        delete(&Api::new(self, call)?, &resource.kind, &resource.id)
    }

    fn image_id(&self) -> Option<Uuid> {
        self.own_image.as_ref().map(OwnImage::id)
    }

    fn login_key(&self) -> Result<Option<Vec<u8>>, DriverError> {
        self.ssh_keypath.as_deref().map(machine_provision::read_private_key).transpose()
    }
}
