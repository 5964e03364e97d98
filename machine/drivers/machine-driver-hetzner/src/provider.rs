//! Implements the provider calls for Hetzner's servers and tagged resources.

use machine_cloud::{
    ApiResult, Call, Cloud, ClusterNetwork, Firewall, Launch, Power, Provider, Server, System, cleanup,
    optional,
};
use machine_core::driver::{DriverError, MachineDir};
use machine_driver::flags::invalid;
use machine_driver::{Arch, CreateRequest, DriverInfo, Resource, Scope, Sizing};
use machine_types::State;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::api::{Api, Object};
use crate::settings::IMAGE;
use crate::{Hetzner, cluster, create, image, location};

pub(crate) const SERVER: &str = "server";
pub(crate) const KEY: &str = "ssh_key";

impl Provider for Hetzner {
    fn system(&self) -> System {
        if self.hostos { System::Hostos } else { System::Linux }
    }

    fn server_type(&self, call: &Call<'_>) -> ApiResult<Option<(&str, Arch)>> {
        Ok(Some((&self.server_type, image::architecture(self, &Api::new(self, call)?)?)))
    }

    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        let name = machine.name.host_name();
        if !api.list("servers", ("name", &name))?.is_empty() {
            let hint =
                "choose another name; `rmachine gc -d hetzner --dry-run` shows whether it is a leftover";
            return Err(DriverError::check(format!("the project has a server `{name}` already"))
                .hint(hint)
                .into());
        }
        let server = create::describe(self, &api, name, None)?;
        match &self.cluster_network {
            Some(network) => cluster::check(self, &api, machine, network, &server),
            None => location::choose(self, &api, &server, None).map(drop),
        }
    }

    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()> {
        create::create(self, &Api::new(self, call)?, launch)
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>> {
        let api = Api::new(self, call)?;
        let found: Option<Object> = match self.adopted {
            Some(adopted) => optional(api.get(&format!("/servers/{}", adopted.server), "server"))?,
            None => api.owned("servers", Some(machine.id))?.pop(),
        };
        let Some(server) = found else { return Ok(None) };
        let has_cluster = self.cluster_network.is_some();
        let (in_cluster, in_others): (Vec<_>, Vec<_>) = server
            .private_net
            .iter()
            .map(|network| network.ip)
            .partition(|ip| has_cluster && cluster::contains(*ip));
        let private_address = if has_cluster { in_cluster.first() } else { in_others.first() }.copied();
        let public_address = server
            .public_net
            .and_then(|network| network.ipv4.as_ref().map(|it| it.ip).or_else(|| network.ipv6_address()));
        let address = if self.use_private_network { in_others.first().copied() } else { public_address };
        // Networks are attached after the server has started.
        let is_attached = self.networks.is_empty() && !has_cluster || private_address.is_some();
        Ok(Some(Server {
            id: server.id.to_string(),
            state: match server.status.as_deref() {
                Some("running" | "migrating") => State::Running,
                Some("initializing" | "starting" | "rebuilding") => State::Starting,
                Some("stopping" | "deleting") => State::Stopping,
                Some("off") => State::Stopped,
                _ => State::Error,
            },
            address: if is_attached { address } else { None },
            private_address,
            ssh_port: self.ssh_port,
            ssh_user: self.ssh_user.clone(),
            ..Server::default()
        }))
    }

    fn chosen_location(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<(&str, String)>> {
        if self.server_location.is_some() {
            return Ok(None);
        }
        let server = Api::new(self, call)?.owned("servers", Some(machine.id))?.pop();
        Ok(server.as_ref().and_then(Object::location).map(|name| ("ServerLocation", name.to_owned())))
    }

    fn power(&self, call: &Call<'_>, _machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()> {
        let action = match power {
            Power::On => "poweron",
            Power::Shutdown => "shutdown",
            Power::Off => "poweroff",
        };
        let api = Api::new(self, call)?;
        let response = api.send("POST", &format!("/servers/{}/actions/{action}", server.id), &json!({}))?;
        api.finish(&response.field("action")?)
    }

    fn cluster_network(&self) -> Option<(&ClusterNetwork, &dyn Firewall)> {
        Some((self.cluster_network.as_ref()?, self))
    }

    fn credentials(&self) -> Option<String> {
        Some(format!("{} {}", self.endpoint, crate::token::find(self.api_token.as_ref()).ok()?))
    }

    fn can_add_cluster_firewall(&self) -> bool {
        // Ours would widen the user's own firewalls. A server in another network would get another private address.
        let has_own = !self.firewalls.is_empty() || !self.networks.is_empty();
        self.cluster_network.is_none() && self.adopted.is_none() && !has_own
    }

    fn prepare_cluster_firewall(
        &mut self,
        call: &Call<'_>,
        machine: &MachineDir,
        network: &ClusterNetwork,
    ) -> ApiResult<()> {
        cluster::prepare_for_existing(self, &Api::new(self, call)?, machine, network)?;
        self.cluster_network = Some(network.clone());
        Ok(())
    }

    fn apply_cluster_firewall(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let Some(network) = &self.cluster_network else {
            return Err(DriverError::failed("the server's cluster has no firewall").into());
        };
        cluster::attach_existing(&Api::new(self, call)?, machine, network)
    }

    fn knows(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        Ok(self.adopted.is_some() || cleanup::is_known(call, machine, self)?)
    }

    fn has_server(&self, call: &Call<'_>, id: &str) -> ApiResult<bool> {
        Ok(optional(Api::new(self, call)?.get::<Object>(&format!("/servers/{id}"), "server"))?.is_some())
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let Some(adopted) = self.adopted else {
            cleanup::remove_all(call, machine, self)?;
            let Some(network) = &self.cluster_network else { return Ok(()) };
            return network.leave(call, machine, |owner| cluster::remove(&Api::new(self, call)?, owner));
        };
        let api = Api::new(self, call)?;
        delete(&api, SERVER, &adopted.server.to_string())?;
        adopted.key.map_or(Ok(()), |key| delete(&api, KEY, &key.to_string()))
    }
}

impl Cloud for Hetzner {
    const INFO: DriverInfo = DriverInfo {
        name: "hetzner",
        summary: "a Hetzner Cloud server",
        scope: Scope::Machine,
        sizing: Sizing::Other("choose a size with `--hetzner-server-type`"),
    };
    const SECRETS: &'static [(&'static str, &'static str)] =
        &[("hetzner-api-token", "ApiToken"), ("hetzner-user-data", "UserData")];

    fn configure(&mut self, request: &CreateRequest<'_>) -> Result<(), DriverError> {
        // As in docker-machine's Hetzner plugin, an id of 0 means that the flag is unset.
        for id in [&mut self.existing_key_id, &mut self.image_id] {
            id.take_if(|id| *id == 0);
        }
        self.server_location.take_if(|name| name.is_empty());
        if self.image.is_empty() {
            self.image = IMAGE.into();
        }
        let prefers_private = self.disable_public_ipv6 || !self.networks.is_empty();
        self.use_private_network |= self.disable_public || self.disable_public_ipv4 && prefers_private;
        if self.use_private_network && self.networks.is_empty() {
            return Err(invalid("a private address requires --hetzner-networks"));
        }
        if self.existing_key_id.is_some() && self.existing_key_path.is_none() {
            return Err(invalid("--hetzner-existing-key-id requires --hetzner-existing-key-path"));
        }
        if let Some(file) = self.user_data.as_ref().filter(|text| std::path::Path::new(text).is_file()) {
            return Err(invalid(&format!(
                "--hetzner-user-data takes the text itself, and `{file}` is a file"
            ))
            .hint("use `--hetzner-user-data-file`"));
        }
        if self.hostos && (self.image_id.is_none() || self.user_data.is_some()) {
            return Err(invalid("--hetzner-hostos requires --hetzner-image-id and takes no user data"));
        }
        if !self.no_cluster_network {
            self.cluster_network =
                ClusterNetwork::choose(request, Self::INFO.name, self.wants_cluster_network)?;
        }
        let is_manager = self.cluster_network.is_some() && !request.workstation.is_worker(request.machine);
        self.spread = is_manager && self.placement_group.is_none();
        create::labels(&self.key_label).map(drop)
    }

    fn from_docker_machine(data: &Value) -> Option<Self> {
        Self::adopt(data)
    }

    fn resources(&self, call: &Call<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Resource>> {
        let api = Api::new(self, call)?;
        let mut resources = Vec::new();
        let shared: &[&str] = if machine.is_none() { &cluster::KINDS } else { &[] };
        for kind in [SERVER, KEY].iter().chain(shared) {
            let objects = api.owned(&format!("{kind}s"), machine)?;
            resources
                .extend(objects.iter().filter_map(|it| Some(it.owner()?.resource(kind, &it.id, &it.name))));
        }
        Ok(resources)
    }

    fn delete(&self, call: &Call<'_>, resource: &Resource) -> ApiResult<()> {
        let Resource { kind, id, name, .. } = resource;
        let api = Api::new(self, call)?;
        if !cluster::KINDS.contains(&kind.as_str()) {
            return delete(&api, kind, id);
        }
        if cluster::delete_unused(&api, kind, id)? {
            return Ok(());
        }
        let hint = "detach its servers and load balancers in Hetzner's console";
        Err(DriverError::failed(cluster::in_use(kind, name)).hint(hint).into())
    }

    fn login_key(&self) -> Result<Option<Vec<u8>>, DriverError> {
        self.existing_key_path.as_deref().map(machine_provision::read_private_key).transpose()
    }
}

pub(crate) fn delete(api: &Api<'_>, kind: &str, id: &str) -> ApiResult<()> {
    api.call.retry(|| match optional(api.send("DELETE", &format!("/{kind}s/{id}"), &Value::Null))? {
        Some(response) if kind == SERVER => api.finish(&response.field("action")?),
        _ => Ok(()),
    })
}
