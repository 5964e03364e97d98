//! Manages the firewall, the network and the placement group of a cluster. The request that creates a server refers to
//! all three, so the server is never without its firewall. A server that was created without them can get the firewall
//! and the network later.

use std::net::{IpAddr, Ipv4Addr};

use machine_cloud::{ApiResult, ClusterNetwork, Owner, RuleFormat as _, claims, optional};
use machine_core::driver::{DriverError, MachineDir};
use serde_json::{Value, json};

use crate::Hetzner;
use crate::api::{Action, Api, Object};
use crate::create::NewServer;
use crate::firewall::{Format, first_entries};
use crate::location::{self, Choice};
use crate::provider::delete;

pub(crate) const FIREWALL: &str = "firewall";
const NETWORK: &str = "network";
const GROUP: &str = "placement_group";
pub(crate) const KINDS: [&str; 3] = [FIREWALL, NETWORK, GROUP];

/// The address range of a cluster's network. It is the only private /16 that bridges, overlays and Kubernetes do not
/// use by default.
const RANGE: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 0);
/// Hetzner's limit on the servers of a placement group.
const MAX_SPREAD: usize = 10;

/// Whether the address is in a cluster's network.
pub(crate) fn contains(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if address.octets()[..2] == RANGE.octets()[..2])
}

/// Fails if the server is incompatible with the cluster's existing resources.
pub(crate) fn check(
    settings: &Hetzner,
    api: &Api<'_>,
    machine: &MachineDir,
    cluster: &ClusterNetwork,
    server: &NewServer<'_>,
) -> ApiResult<()> {
    let owner = cluster.owner(machine)?;
    let network = api.shared(NETWORK, owner)?;
    if network.is_none() {
        cluster.check_is_new(machine)?;
    }
    if let Some(firewall) = api.shared(FIREWALL, owner)? {
        let rules = Format::read(firewall.items("rules"));
        let has_own_firewall = !settings.firewalls.is_empty();
        if has_own_firewall && !rules.is_disjoint(&ClusterNetwork::first_rules(settings.ssh_port)) {
            api.call.warn(
                "the cluster's firewall admits every address to ssh or the engine, whatever --hetzner-firewalls admit; \
                 `rmachine cluster port` restricts that",
            );
        }
        if !has_own_firewall && !settings.use_private_network {
            cluster.check_rules(&rules, settings.ssh_port)?;
        }
    }
    location::choose(settings, api, server, network.as_ref()).map(drop)
}

/// Creates the cluster's missing resources, and adds the cluster's resources to the request for a new server.
/// Returns the locations to try, and the cluster's network.
pub(crate) fn prepare(
    settings: &Hetzner,
    api: &Api<'_>,
    cluster: &ClusterNetwork,
    owner: Owner,
    server: &mut NewServer<'_>,
) -> ApiResult<(Choice, Object)> {
    let ensure = |kind: &str, body: Value| ensure(api, cluster, owner, kind, body);
    let choice = location::choose(settings, api, server, api.shared(NETWORK, owner)?.as_ref())?;
    let network = ensure(NETWORK, describe_network(&choice.zone, &choice.names[0]))?;
    server.networks.push(network.id);

    let firewall = if let Some(firewall) = api.shared(FIREWALL, owner)? {
        firewall
    } else {
        let servers = public_servers(api, &network)?;
        if !servers.is_empty() {
            cluster.warn_of_lost_rules(api.call);
        }
        let apply_to: Value =
            servers.iter().map(|server| json!({ "type": "server", "server": { "id": server.id } })).collect();
        ensure(FIREWALL, json!({ "rules": first_entries(settings), "apply_to": apply_to }))?
    };
    // Hetzner refuses a firewall for a server without a public interface.
    if server.public_net["enable_ipv4"] == true || server.public_net["enable_ipv6"] == true {
        server.firewalls.push(json!({ "firewall": firewall.id }));
    }

    if settings.spread {
        let group = ensure(GROUP, json!({ "type": "spread" }))?;
        if group.items("servers").len() < MAX_SPREAD {
            server.placement_group = Some(group.id);
        } else {
            api.call.warn(format!(
                "Hetzner keeps {MAX_SPREAD} servers apart, so this manager may share its host with another"
            ));
        }
    }
    Ok((choice, network))
}

/// Returns one of the cluster's resources. If it is missing, creates it from `body`.
fn ensure(
    api: &Api<'_>,
    cluster: &ClusterNetwork,
    owner: Owner,
    kind: &str,
    mut body: Value,
) -> ApiResult<Object> {
    let name = cluster.name(owner);
    body["name"] = json!(name);
    for (key, value) in owner.labels() {
        body["labels"][key] = value.into();
    }
    let what = kind.replace('_', " ");
    let create = || {
        api.call.step(format!("creating the {what} {name}"));
        api.send("POST", &format!("/{kind}s"), &body).map(drop)
    };
    claims::find_or_create(api.call, &what, || api.shared(kind, owner), create)
}

fn describe_network(zone: &str, location: &str) -> Value {
    let range = format!("{RANGE}/16");
    let subnet = json!({ "type": "cloud", "ip_range": range, "network_zone": zone });
    json!({ "ip_range": range, "subnets": [subnet], "labels": { location::LABEL: location } })
}

/// Creates the cluster's missing network and firewall for a server that exists already.
pub(crate) fn prepare_for_existing(
    settings: &Hetzner,
    api: &Api<'_>,
    machine: &MachineDir,
    cluster: &ClusterNetwork,
) -> ApiResult<()> {
    let owner = cluster.owner(machine)?;
    let server = existing(api, machine)?;
    let location = server.location().unwrap_or_default();
    let locations = api.list("locations", ("sort", "id"))?;
    let zone = locations.iter().find(|it| it.name == location).map(location::zone_of).unwrap_or_default();
    let network = ensure(api, cluster, owner, NETWORK, describe_network(zone, location))?;
    if let Some(other) = location::zone_of_network(&network).filter(|other| *other != zone) {
        return Err(DriverError::check(format!(
            "the cluster's network is in the zone {other}, and {location} is not"
        ))
        .hint("give this server a firewall in Hetzner's console")
        .into());
    }
    ensure(api, cluster, owner, FIREWALL, json!({ "rules": first_entries(settings) })).map(drop)
}

/// Applies the cluster's firewall to a server that exists already, and attaches the server to the cluster's network.
pub(crate) fn attach_existing(
    api: &Api<'_>,
    machine: &MachineDir,
    cluster: &ClusterNetwork,
) -> ApiResult<()> {
    let owner = cluster.owner(machine)?;
    let server = existing(api, machine)?.id;
    let find = |kind| -> ApiResult<Object> {
        Ok(api.shared(kind, owner)?.ok_or_else(|| cluster.missing_firewall())?)
    };
    // Each attempt looks first, because Hetzner refuses to repeat either request.
    let actions: Vec<Action> = api.call.retry(|| {
        let firewall = find(FIREWALL)?;
        if firewall.items("applied_to").iter().any(|target| target["server"]["id"] == server) {
            return Ok(Vec::new());
        }
        let body = json!({ "apply_to": [{ "type": "server", "server": { "id": server } }] });
        api.send("POST", &format!("/firewalls/{}/actions/apply_to_resources", firewall.id), &body)?
            .field("actions")
    })?;
    actions.iter().try_for_each(|action| api.finish(action))?;
    let action: Option<Action> = api.call.retry(|| {
        let network = find(NETWORK)?;
        if network.items("servers").contains(&server.into()) {
            return Ok(None);
        }
        let path = format!("/servers/{server}/actions/attach_to_network");
        api.send("POST", &path, &json!({ "network": network.id }))?.field("action")
    })?;
    action.iter().try_for_each(|action| api.finish(action))
}

fn existing(api: &Api<'_>, machine: &MachineDir) -> ApiResult<Object> {
    let missing = || DriverError::failed(format!("Hetzner has no server of machine `{}`", machine.name));
    Ok(api.owned("servers", Some(machine.id))?.pop().ok_or_else(missing)?)
}

/// Records the location that accepted the cluster's first server, so that later servers try it first. `network` is the
/// network as it was before that server's creation.
pub(crate) fn record_location(api: &Api<'_>, network: &Object, location: &str) {
    let mut labels = network.labels.clone();
    let earlier = labels.insert(location::LABEL.into(), location.into());
    if earlier.as_deref() == Some(location) || !network.items("servers").is_empty() {
        return;
    }
    // An update replaces all labels.
    let update = || api.send("PUT", &format!("/networks/{}", network.id), &json!({ "labels": labels }));
    if let Err(error) = api.call.retry(update).map_err(DriverError::from) {
        api.call.warn(format!("the cluster's later servers will not prefer {location}: {error}"));
    }
}

/// Warns about our unprotected servers in the cluster's network. A server is unprotected if it has a public address but
/// is not behind the firewall. For example, the user may have detached the firewall in Hetzner's console.
pub(crate) fn warn_of_unprotected(api: &Api<'_>, owner: Owner, firewall: &Object) -> ApiResult<()> {
    let Some(network) = api.shared(NETWORK, owner)? else { return Ok(()) };
    let targets = firewall.items("applied_to");
    let by_label = targets.iter().filter_map(|target| target["applied_to_resources"].as_array()).flatten();
    let protected: Vec<u64> =
        targets.iter().chain(by_label).filter_map(|target| target["server"]["id"].as_u64()).collect();
    for server in public_servers(api, &network)? {
        if !protected.contains(&server.id) {
            api.call.warn(format!(
                "the firewall {} does not protect the server {}: apply it again in Hetzner's console",
                firewall.name, server.name
            ));
        }
    }
    Ok(())
}

/// Our servers in the network that have a public address.
fn public_servers(api: &Api<'_>, network: &Object) -> ApiResult<Vec<Object>> {
    let mut servers = api.owned("servers", None)?;
    servers.retain(|server| network.items("servers").contains(&Value::from(server.id)));
    servers.retain(|server| {
        server.public_net.as_ref().is_some_and(|it| it.ipv4.is_some() || it.ipv6_address().is_some())
    });
    Ok(servers)
}

/// Deletes the resources of a cluster that has lost its last machine, except those that are used by something else.
pub(crate) fn remove(api: &Api<'_>, owner: Owner) -> ApiResult<()> {
    for kind in KINDS {
        let Some(object) = api.shared(kind, owner)? else { continue };
        if !delete_unused(api, kind, &object.id.to_string())? {
            api.call
                .warn(format!("{}; `rmachine gc -d hetzner` removes it later", in_use(kind, &object.name)));
        }
    }
    Ok(())
}

/// Deletes a resource unless it is in use, and returns whether it is gone. The check is needed because Hetzner deletes
/// a network even if the user's own servers are attached to it.
pub(crate) fn delete_unused(api: &Api<'_>, kind: &str, id: &str) -> ApiResult<bool> {
    let has_users = |it: Object| {
        ["servers", "load_balancers", "applied_to"].iter().any(|field| !it.items(field).is_empty())
    };
    // A deleted server is detached a little later.
    let unused = api.call.poll(api.call.timing.settle, || {
        let object = optional(api.get(&format!("/{kind}s/{id}"), kind))?;
        Ok((!object.is_some_and(has_users)).then_some(()))
    })?;
    if unused.is_some() {
        delete(api, kind, id)?;
    }
    Ok(unused.is_some())
}

pub(crate) fn in_use(kind: &str, name: &str) -> String {
    format!("the {} {name} is still in use", kind.replace('_', " "))
}
