//! EC2 as a provider of servers and of tagged resources. Volumes and interfaces are deleted with their instance.

use std::net::IpAddr;

use machine_cloud::{
    ApiResult, Call, Cloud, Launch, Power, Provider, Server, System, cleanup, optional, user_data,
};
use machine_core::driver::{DriverError, MachineDir};
use machine_driver::flags::invalid;
use machine_driver::{CreateRequest, DriverInfo, Resource, Scope, Sizing};
use machine_types::State;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use crate::api::{Api, Query, Tags};
use crate::network::{self, Group};
use crate::{AmazonEc2, launch};

pub(crate) const INSTANCE: &str = "instance";
pub(crate) const KEY_PAIR: &str = "key-pair";
pub(crate) const GROUP: &str = "security-group";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservation {
    instances_set: Vec<Instance>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Instance {
    instance_id: String,
    instance_state: InstanceState,
    ip_address: Option<IpAddr>,
    private_ip_address: Option<IpAddr>,
    #[serde(default)]
    group_set: Vec<Group>,
    #[serde(default)]
    tag_set: Tags,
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

/// Terminated instances stay listed for a while, and are left out.
pub(crate) fn instances(api: &Api<'_>, query: Query) -> ApiResult<Vec<Instance>> {
    let all = api.list::<Reservation>(&query, "reservationSet")?.into_iter().flat_map(|it| it.instances_set);
    Ok(all.filter(|instance| instance.instance_state.name != "terminated").collect())
}

pub(crate) fn key_pairs(api: &Api<'_>, machine: Option<Uuid>) -> ApiResult<Vec<KeyPair>> {
    api.list(&Query::new("DescribeKeyPairs").owned_by(machine), "keySet")
}

fn instance_of(api: &Api<'_>, machine: &MachineDir) -> ApiResult<Option<Instance>> {
    let query = match api.settings.adopted.as_ref().map(|adopted| &adopted.instance) {
        Some(Some(id)) => Query::new("DescribeInstances").filter("instance-id", id),
        _ => Query::new("DescribeInstances").owned_by(Some(machine.id)),
    };
    Ok(instances(api, query)?.pop())
}

fn delete(api: &Api<'_>, kind: &str, id: &str) -> ApiResult<()> {
    let query = match kind {
        INSTANCE => Query::new("TerminateInstances").with("InstanceId.1", id),
        KEY_PAIR => Query::new("DeleteKeyPair").with("KeyName", id),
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

impl Provider for AmazonEc2 {
    fn system(&self) -> System {
        if self.hostos { System::Hostos } else { System::Linux }
    }

    fn check(&self, call: &Call<'_>, _machine: &MachineDir) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        network::subnet(&api)?;
        launch::image(&api).map(drop)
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

    fn power(&self, call: &Call<'_>, _machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()> {
        let query = match power {
            Power::On => Query::new("StartInstances"),
            Power::Shutdown => Query::new("StopInstances"),
            Power::Off => Query::new("StopInstances").with("Force", true),
        };
        Api::new(self, call)?.send(&query.with("InstanceId.1", &server.id)).map(drop)
    }

    /// Unlike a stop, this keeps the public address and works for spot instances.
    fn reboot(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        let api = Api::new(self, call)?;
        let Some(instance) = instance_of(&api, machine)? else { return Ok(false) };
        let query = Query::new("RebootInstances").with("InstanceId.1", instance.instance_id);
        call.retry(|| api.send(&query)).map(|_| true)
    }

    fn open_ports(&self, call: &Call<'_>, machine: &MachineDir, ports: &[u16]) -> ApiResult<()> {
        let (api, mut groups) = (Api::new(self, call)?, Vec::new());
        for group in instance_of(&api, machine)?.into_iter().flat_map(|instance| instance.group_set) {
            let query = Query::new("DescribeSecurityGroups").filter("group-id", &group.group_id);
            groups.extend(api.list::<Group>(&query, "securityGroupInfo")?);
        }
        network::allow(&api, &groups, &ports.iter().map(|port| ("tcp", *port)).collect::<Vec<_>>())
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

    fn configure(&mut self, _request: &CreateRequest<'_>) -> Result<(), DriverError> {
        // Templates for docker-machine write `flag=` for a flag that is not set.
        for value in [
            &mut self.ami,
            &mut self.vpc_id,
            &mut self.subnet_id,
            &mut self.keypair_name,
            &mut self.kms_key,
            &mut self.endpoint,
        ] {
            value.take_if(|value| value.is_empty());
        }
        self.security_group.retain(|name| !name.is_empty());
        if self.tags == [""] {
            self.tags.clear();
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
        if self.hostos && self.ami.is_none() {
            return Err(invalid("--amazonec2-hostos requires --amazonec2-ami"));
        }
        user_data(None, self.userdata.as_deref(), launch::MAX_USER_DATA)?;
        network::rules(self).map(drop)
    }

    fn from_docker_machine(data: &Value) -> Option<Self> {
        Self::adopt(data)
    }

    fn resources(&self, call: &Call<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Resource>> {
        let (api, mut resources) = (Api::new(self, call)?, Vec::new());
        let mut add = |tags: &Tags, kind, id: &String, name: &str| {
            resources.extend(tags.owner().map(|owner| owner.resource(kind, id, name)));
        };
        for it in instances(&api, Query::new("DescribeInstances").owned_by(machine))? {
            add(&it.tag_set, INSTANCE, &it.instance_id, it.tag_set.get("Name").unwrap_or_default());
        }
        for it in key_pairs(&api, machine)? {
            add(&it.tag_set, KEY_PAIR, &it.key_name, &it.key_name);
        }
        for it in
            api.list::<Group>(&Query::new("DescribeSecurityGroups").owned_by(machine), "securityGroupInfo")?
        {
            add(&it.tag_set, GROUP, &it.group_id, &it.group_name);
        }
        Ok(resources)
    }

    fn delete(&self, call: &Call<'_>, resource: &Resource) -> ApiResult<()> {
        delete(&Api::new(self, call)?, &resource.kind, &resource.id)
    }

    fn login_key(&self) -> Result<Option<Vec<u8>>, DriverError> {
        self.ssh_keypath.as_deref().map(machine_provision::read_private_key).transpose()
    }
}
