//! Networks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine_api::network::{NetworkConnect, NetworkCreate, NetworkDisconnect};
use engine_core::filters::Filters;
use engine_core::{Error, timestamp};
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call, blocking};
use crate::clock;
use crate::daemon::Daemon;
use crate::daemon::events::attributes;
use crate::daemon::networks::{NetRecord, Role};

/// Adds this machine's containers, and the machines of an overlay.
fn add_members(d: &Daemon, network: &NetRecord, shown: &mut Value) {
    let mut containers: BTreeMap<String, Value> = BTreeMap::new();
    for member in d.members(&network.id) {
        let record = member.record();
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
    if let Some(overlay) = d.networks.overlays.network(&network.id).filter(|it| it.is_overlay()) {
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
    let all: Vec<NetRecord> = d.networks.all().values().cloned().collect();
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
        // Lists leave the members out since 1.28.
        .map(|n| shown(d, n, !call.at_least(28), call))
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
    if !matches!(scope, "" | "local") {
        return Err(ApiError::missing(format!("network {name} not found")));
    }
    let network = d.networks.find(name)?;
    call.ok_json(&shown(d, &network, true, call)).await
}

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let request: NetworkCreate = call.json().await?;
    d.networks.are_up().await;
    let daemon = d.clone();
    let made = blocking(move || {
        let made = daemon.networks.create(&request, &daemon.config)?;
        daemon.apply_firewall()?;
        Ok(made)
    })
    .await?;
    d.emit_network(&made, "create", "");
    call.reply_json(StatusCode::CREATED, &json!({ "Id": made.id, "Warning": "" })).await
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    remove_one(d, name).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

async fn remove_one(d: &Arc<Daemon>, name: &str) -> Result<(), ApiError> {
    let network = d.networks.find(name)?;
    if network.is_predefined() {
        return Err(ApiError::Status(
            StatusCode::FORBIDDEN,
            format!("{} is a pre-defined network and cannot be removed", network.name),
        ));
    }
    if network.is_swarm() {
        let message =
            format!("This node is not a swarm manager. Remove network {} on a manager node.", network.name);
        return Err(ApiError::Status(StatusCode::SERVICE_UNAVAILABLE, message));
    }
    if !d.members(&network.id).is_empty() || d.networks.overlays.routes_through(&network.id) {
        return Err(ApiError::Status(
            StatusCode::FORBIDDEN,
            format!(
                "error while removing network: network {} id {} has active endpoints",
                network.name, network.id
            ),
        ));
    }
    d.networks.are_up().await;
    let (daemon, gone) = (d.clone(), network.clone());
    blocking(move || {
        daemon.networks.remove(&gone)?;
        daemon.apply_firewall()
    })
    .await?;
    d.emit_network(&network, "destroy", "");
    Ok(())
}

pub(super) async fn connect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let request: NetworkConnect = call.json().await?;
    // The container first, as Docker looks.
    let container = d.containers.find(&request.container)?;
    d.connect(name, &container, request.endpoint_config.unwrap_or_default()).await?;
    call.empty(StatusCode::OK).await
}

pub(super) async fn disconnect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let request: NetworkDisconnect = call.json().await?;
    let container = match d.containers.find(&request.container) {
        // By force, what is left of a container that is gone would go too; nothing ever is.
        Err(_) if request.force && !request.container.is_empty() => {
            d.networks.find(name)?;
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
    let all: Vec<NetRecord> = d.networks.all().values().cloned().collect();
    let mut gone = Vec::new();
    for network in all {
        let in_use = d.containers.all().iter().any(|c| c.record().networks.contains_key(&network.name));
        let wanted = !network.is_predefined()
            && !in_use
            && until.is_none_or(|u| network.created < u)
            && filters.labels("label", &network.labels)
            && filters.not_labels("label!", &network.labels);
        if wanted && remove_one(d, &network.id).await.is_ok() {
            gone.push(network.name);
        }
    }
    d.events.emit("network", "prune", "", attributes([("reclaimed", "0")]));
    let deleted = if gone.is_empty() { Value::Null } else { json!(gone) };
    call.ok_json(&json!({ "NetworksDeleted": deleted })).await
}
