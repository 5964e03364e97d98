//! Creates the ssh key and the server.

use std::collections::BTreeMap;

use machine_cloud::cleanup::create_once;
use machine_cloud::{ApiError, ApiResult, Launch, optional, user_data};
use machine_core::driver::{DriverError, MachineDir};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::{Action, Api, Object};
use crate::provider::{KEY, SERVER};
use crate::{Hetzner, cluster, image, location};

const MAX_USER_DATA: usize = 32 * 1024;

/// The body of `POST /servers`, without the location.
#[derive(Serialize)]
pub(crate) struct NewServer<'a> {
    name: String,
    server_type: &'a str,
    image: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) placement_group: Option<u64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    user_data: String,
    ssh_keys: Vec<u64>,
    labels: BTreeMap<String, String>,
    pub(crate) networks: Vec<u64>,
    pub(crate) volumes: Vec<u64>,
    pub(crate) firewalls: Vec<Value>,
    pub(crate) public_net: Value,
}

/// Builds the request for a server, resolving the names in the flags.
pub(crate) fn describe<'a>(
    settings: &'a Hetzner,
    api: &Api<'_>,
    name: String,
    ignition: Option<&str>,
) -> ApiResult<NewServer<'a>> {
    let ids = |collection: &str, names: &[String]| -> ApiResult<Vec<u64>> {
        names.iter().map(|name| name.parse().or_else(|_| Ok(api.named(collection, name)?.id))).collect()
    };
    let text = ignition.or(settings.user_data.as_deref());
    Ok(NewServer {
        name,
        server_type: &settings.server_type,
        image: image::find(settings, api)?,
        placement_group: ids("placement_groups", settings.placement_group.as_slice())?.pop(),
        user_data: user_data(text, settings.user_data_file.as_deref(), MAX_USER_DATA)?,
        ssh_keys: settings.existing_key_id.into_iter().collect(),
        labels: labels(&settings.server_label)?,
        networks: ids("networks", &settings.networks)?,
        volumes: ids("volumes", &settings.volumes)?,
        firewalls: ids("firewalls", &settings.firewalls)?
            .iter()
            .map(|id| json!({ "firewall": id }))
            .collect(),
        public_net: json!({
            "enable_ipv4": !(settings.disable_public || settings.disable_public_ipv4),
            "enable_ipv6": !(settings.disable_public || settings.disable_public_ipv6),
        }),
    })
}

pub(crate) fn create(settings: &Hetzner, api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<()> {
    let machine = launch.machine;
    let mut server = describe(settings, api, machine.name.host_name(), launch.ignition)?;
    server.labels.extend(launch.owner.labels());
    // Without a key, Hetzner mails a root password.
    if server.ssh_keys.is_empty() {
        let key = if settings.existing_key_path.is_some() { users_key } else { create_key };
        server.ssh_keys.push(key(settings, api, launch)?.id);
    }
    // The lock is held until the server has taken its place in the placement group.
    let (choice, network, lock) = match &settings.cluster_network {
        Some(cluster) => {
            let (owner, lock) = cluster.enter(api.call, machine)?;
            let (choice, network) = cluster::prepare(settings, api, cluster, owner, &mut server)?;
            (choice, Some(network), Some(lock))
        }
        None => (location::choose(settings, api, &server, None)?, None, None),
    };
    let request = |location: &String| {
        let actions = create_server(api, machine, &server, location)?;
        if let Some(network) = &network {
            cluster::record_location(api, network, location);
        }
        Ok(actions)
    };
    let what = &format!("a `{}` server", settings.server_type);
    let actions = api.call.try_locations(what, &choice.names, request, || choice.advice(settings, api))?;
    drop(lock);
    actions.iter().try_for_each(|action| api.finish(action))
}

/// Requests the server in this location, unless it exists in any location, and returns its actions.
fn create_server(
    api: &Api<'_>,
    machine: &MachineDir,
    server: &NewServer<'_>,
    location: &str,
) -> ApiResult<Vec<Action>> {
    let mut body = json!(server);
    body["location"] = location.into();
    // Starting the server, attaching networks and applying firewalls are actions of their own, and each may fail.
    let find = || {
        let Some(Object { id, .. }) = api.owned("servers", Some(machine.id))?.pop() else { return Ok(None) };
        Ok(Some(
            optional(api.get(&format!("/servers/{id}/actions?per_page=50"), "actions"))?.unwrap_or_default(),
        ))
    };
    let create = || {
        let response = api.send("POST", "/servers", &body)?;
        let mut actions: Vec<Action> = vec![response.field("action")?];
        actions.extend(response.field::<Option<Vec<Action>>>("next_actions")?.into_iter().flatten());
        Ok(actions)
    };
    create_once(api.call, machine, SERVER, find, create)
}

/// Finds or uploads the user's ssh key. A project cannot hold the same key twice, so machines share the key. No machine
/// owns the key, and `rm` does not delete it.
fn users_key(settings: &Hetzner, api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<Object> {
    let material = |line: &str| line.split_whitespace().nth(1).map(str::to_owned);
    let Some(wanted) = material(launch.public_key) else {
        let error = DriverError::check(
            "the key of --hetzner-existing-key-path is encrypted along with its public half",
        );
        return Err(error.hint("add it to the project, and name it with `--hetzner-existing-key-id`").into());
    };
    let is_wanted = |key: &Object| key.public_key.as_deref().and_then(material).as_ref() == Some(&wanted);
    let labels = labels(&settings.key_label)?;
    let new =
        json!({ "name": launch.owner.unique_name(), "public_key": launch.public_key, "labels": labels });
    api.call.retry(|| {
        if let Some(key) = api.list("ssh_keys", ("sort", "id"))?.into_iter().find(is_wanted) {
            return Ok(key);
        }
        match api.send("POST", "/ssh_keys", &new) {
            // A concurrent `create` won the race.
            Err(ApiError::Exists(message)) => Err(ApiError::Lost(message)),
            response => response?.field("ssh_key"),
        }
    })
}

fn create_key(settings: &Hetzner, api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<Object> {
    let mut labels = labels(&settings.key_label)?;
    labels.extend(launch.owner.labels());
    let key =
        json!({ "name": launch.owner.unique_name(), "public_key": launch.public_key, "labels": labels });
    let find = || Ok(api.owned("ssh_keys", Some(launch.machine.id))?.pop());
    create_once(api.call, launch.machine, KEY, find, || api.send("POST", "/ssh_keys", &key)?.field("ssh_key"))
}

pub(crate) fn labels(pairs: &[String]) -> Result<BTreeMap<String, String>, DriverError> {
    let parse = |pair: &String| match pair.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(DriverError::check(format!("the label `{pair}` is not of the form KEY=VALUE"))),
    };
    pairs.iter().map(parse).collect()
}
