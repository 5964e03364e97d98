//! The `/networks` endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine_api::network::{NetworkConnect, NetworkCreate, NetworkDisconnect};
use engine_core::filters::Filters;
use engine_core::{Error, timestamp};
use engine_daemon::{Daemon, NetRecord, Role};
use engine_host::clock;
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call, parse_json};
use super::swarm_networks;

/// Adds a network's local containers and, for an overlay, its machines to the response.
fn add_members(d: &Daemon, network: &NetRecord, shown: &mut Value) {
    let mut containers: BTreeMap<String, Value> = BTreeMap::new();
    for member in d.members(&network.id) {
        let record = member.view();
        let Some(endpoint) = record.endpoints.iter().find(|it| it.network == network.id) else { continue };
        let address = |ipv6: bool| {
            let found = endpoint.addresses().find(|(address, _)| address.is_ipv6() == ipv6);
            found.map(|(address, prefix)| format!("{address}/{prefix}")).unwrap_or_default()
        };
        let entry = json!({
            "Name": record.name,
            "EndpointID": endpoint.id,
            "MacAddress": endpoint.mac,
            "IPv4Address": address(false),
            "IPv6Address": address(true),
        });
        containers.insert(record.id.clone(), entry);
    }
    shown["Containers"] = json!(containers);
    if let Some(overlay) = d.swarm_network(&network.id).filter(|it| it.is_overlay()) {
        let hosts: BTreeSet<_> = overlay.endpoints.iter().map(|endpoint| endpoint.host).collect();
        shown["Peers"] = hosts.iter().map(|host| json!({ "Name": host, "IP": host })).collect();
    }
}

fn shown(d: &Daemon, network: &NetRecord, members: bool, call: &Call<'_>) -> Value {
    let mut shown = json!({
        "Name": network.name,
        "Id": network.id,
        "Created": timestamp::rfc3339(network.created),
        "Scope": network.scope(),
        "Driver": network.driver,
        "EnableIPv6": network.net.pool6.is_some(),
        "IPAM": network.ipam,
        "Internal": network.internal,
        "Attachable": network.attachable,
        "Ingress": network.role == Role::Ingress,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": {},
        "Options": network.options,
        "Labels": network.labels,
    });
    if members {
        add_members(d, network, &mut shown);
    }
    if call.at_least(48) {
        shown["EnableIPv4"] = json!(!network.is_bridge() || network.net.pool.is_some());
    }
    shown
}

pub(super) async fn list(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["dangling", "driver", "id", "label", "name", "scope", "type"])?;
    if let Some(bad) = filters.values("type").find(|t| !matches!(*t, "custom" | "builtin")) {
        return Err(ApiError::bad(format!("invalid filter: 'type'='{bad}'")));
    }
    let dangling = filters.flag("dangling").map_err(|_| {
        ApiError::bad(
            "invalid value for filter 'dangling', must be \"true\" (or \"1\"), or \"false\" (or \"0\")",
        )
    })?;
    let of_swarm = swarm_networks::forward(d, call, Vec::new()).await.transpose()?;
    let all: Vec<NetRecord> =
        d.networks().into_iter().filter(|n| of_swarm.is_none() || !n.is_swarm()).collect();
    let chosen: Vec<Value> = all
        .iter()
        .filter(|n| {
            filters.any("driver", |v| n.driver == v)
                && filters.any("id", |v| n.id.contains(v))
                && filters.matches_name("name", &[&n.name])
                && filters.any("scope", |v| v == n.scope())
                && filters.any("type", |v| (v == "builtin") == n.is_predefined())
                && filters.labels("label", &n.labels)
                && dangling.is_none_or(|wanted| !n.is_predefined() && d.members(&n.id).is_empty() == wanted)
        })
        // Since API 1.28, the list omits each network's containers.
        .map(|n| shown(d, n, !call.at_least(28), call))
        .chain(of_swarm.iter().filter_map(Value::as_array).flatten().cloned())
        .collect();
    call.ok_json(&chosen).await
}

pub(super) async fn inspect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let verbose = call.query.text("verbose");
    if !matches!(verbose, "" | "0" | "1" | "t" | "f" | "T" | "F" | "true" | "false" | "True" | "False") {
        return Err(ApiError::bad(format!(
            "invalid value for verbose: {verbose}: strconv.ParseBool: parsing {verbose:?}: invalid syntax"
        )));
    }
    let scope = call.query.text("scope");
    let in_scope = |own: &str| scope.is_empty() || scope == own;
    let not_found = || Error::missing(format!("network {name} not found"));
    let local = d.network(name).and_then(|it| if in_scope(it.scope()) { Ok(it) } else { Err(not_found()) });
    if in_scope("swarm") && !is_named_local(d, name, scope) {
        match swarm_networks::forward(d, call, Vec::new()).await {
            Some(Ok(mut network)) => {
                if let Ok(here) = d.network(network["Id"].as_str().unwrap_or_default()) {
                    add_members(d, &here, &mut network);
                }
                return call.ok_json(&network).await;
            }
            Some(Err(error)) if local.as_ref().map_or(true, NetRecord::is_swarm) => return Err(error),
            _ => {}
        }
    }
    call.ok_json(&shown(d, &local?, true, call)).await
}

/// Returns whether `name` is the exact name or ID of a local network. The result is always false if `scope` is `swarm`.
///
/// Lookups use this to try networks in order: first an exact local match, then a swarm network, and last a local
/// network whose ID starts with `name`.
fn is_named_local(d: &Daemon, name: &str, scope: &str) -> bool {
    scope != "swarm" && d.network(name).is_ok_and(|it| !it.is_swarm() && (it.name == name || it.id == name))
}

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let body = call.json_bytes().await?;
    let request: NetworkCreate = parse_json(if body.is_empty() { b"null" } else { &body })?;
    let name = &request.name;
    let for_swarm = request.driver == "overlay" || request.scope == "swarm";
    let _turn = call.api.network_names.take_turn(name).await;
    let is_taken =
        if for_swarm { is_named_local(d, name, "") } else { swarm_networks::has_name(d, name).await };
    if is_taken {
        return Err(ApiError::conflict(format!("network with name {name} already exists")));
    }
    if for_swarm && let Some(created) = swarm_networks::forward(d, call, body).await {
        return call.reply_json(StatusCode::CREATED, &created?).await;
    }
    let made = d.create_network(request).await?;
    call.reply_json(StatusCode::CREATED, &json!({ "Id": made.id, "Warning": "" })).await
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let in_swarm =
        if is_named_local(d, name, "") { None } else { swarm_networks::forward(d, call, Vec::new()).await };
    let is_local = d.network(name).is_ok_and(|network| !network.is_swarm());
    match in_swarm {
        Some(Err(ApiError::Status(StatusCode::NOT_FOUND, _))) if is_local => d.remove_network(name).await?,
        Some(removed) => drop(removed?),
        None => d.remove_network(name).await?,
    }
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn connect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let request: NetworkConnect = call.json().await?;
    // Look up the container before the network, as Docker does.
    let container = d.container(&request.container)?;
    d.connect(name, &container, request.endpoint_config.unwrap_or_default()).await?;
    call.empty(StatusCode::OK).await
}

pub(super) async fn disconnect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let request: NetworkDisconnect = call.json().await?;
    let container = match d.container(&request.container) {
        // `force` is meant to remove the stale endpoint of a deleted container, but this engine leaves no such
        // endpoints.
        Err(_) if request.force && !request.container.is_empty() => {
            d.network(name)?;
            return Err(Error::missing(format!("endpoint {} not found", request.container)).into());
        }
        found => found?,
    };
    d.disconnect(name, &container).await?;
    call.empty(StatusCode::OK).await
}

pub(super) async fn prune(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["label", "label!", "until"])?;
    let until = filters.until(clock::now())?;
    let wanted = |network: &NetRecord| {
        until.is_none_or(|u| network.created < u)
            && filters.labels("label", &network.labels)
            && filters.not_labels("label!", &network.labels)
    };
    let mut gone = d.prune_networks(&wanted).await;
    if let Some(Ok(pruned)) = swarm_networks::forward(d, call, Vec::new()).await {
        let names = pruned["NetworksDeleted"].as_array().into_iter().flatten();
        gone.extend(names.filter_map(Value::as_str).map(str::to_owned));
    }
    d.emit_pruned("network", 0);
    let deleted = if gone.is_empty() { Value::Null } else { json!(gone) };
    call.ok_json(&json!({ "NetworksDeleted": deleted })).await
}
