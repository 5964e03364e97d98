//! Serves the `/networks` routes for swarm-scoped networks. The engine adds its local networks and its own containers.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Serialize;
use serde_json::{Value, json};
use swarm_api::mesh::{Endpoint, Network, Owner};
use swarm_api::{NetworkSpec, Timestamp};
use swarm_core::admit::{find, networks};
use swarm_core::{Change, State, render};
use swarm_store::OPS_PER_TXN;

use super::call::parse_time;
use super::filters::Filters;
use super::{Call, Response, empty, json, ok};
use crate::{Control, Result, new_id, now};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Resource<'a> {
    id: &'a str,
    created: Timestamp,
    #[serde(flatten)]
    spec: &'a NetworkSpec,
    /// The network's containers: `null` until the engine fills them in.
    containers: (),
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    services: BTreeMap<String, Value>,
}

fn resource(network: &Network) -> Resource<'_> {
    Resource {
        id: &network.id,
        created: network.created_at,
        spec: &network.spec,
        containers: (),
        services: BTreeMap::new(),
    }
}

pub(super) async fn list(control: &Control, call: &Call) -> Result<Response> {
    let filters = call.filters(&["id", "name", "label", "driver", "scope", "type", "dangling"])?;
    control
        .read_unless_leaderless(|state| {
            ok(&state
                .networks
                .values()
                .filter(|network| matches(state, &filters, network))
                .map(resource)
                .collect::<Vec<_>>())
        })
        .await
}

pub(super) async fn inspect(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let verbose = call.strict_flag("verbose")?;
    let look = |state: &State| {
        let network = find::network(state, term)?;
        ok(&Resource {
            services: if verbose { services(state, network) } else { BTreeMap::new() },
            ..resource(network)
        })
    };
    control.read_unless_leaderless(look).await
}

pub(super) async fn create(control: &Control, call: &Call) -> Result<Response> {
    let id = new_id();
    let spec = call.body::<NetworkSpec>()?;
    control.write(&mut |state| networks::create(state, id.clone(), spec.clone(), now())).await?;
    Ok(json(StatusCode::CREATED, &json!({ "Id": id, "Warning": "" })))
}

pub(super) async fn remove(control: &Control, term: &str) -> Result<Response> {
    control
        .write(&mut |state| {
            let network = find::network(state, term)?;
            networks::check_unused(state, network).map(|()| vec![Change::Network(network.id.clone(), None)])
        })
        .await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn prune(control: &Control, call: &Call) -> Result<Response> {
    let filters = call.filters(&["label", "label!", "until"])?;
    let until = filters.values("until").first().map(|text| parse_time(text)).transpose()?;
    let is_selected = |network: &&Network| {
        until.is_none_or(|until| network.created_at <= until)
            && filters.labels("label", &network.spec.labels)
            && filters.any("label!", |_| !filters.labels("label!", &network.spec.labels))
    };
    let mut deleted = Vec::new();
    let mut batch = Vec::new();
    loop {
        control
            .write(&mut |state| {
                let unused =
                    state.networks.values().filter(is_selected).filter(|network| is_dangling(state, network));
                let changes;
                (batch, changes) = unused
                    .take(OPS_PER_TXN)
                    .map(|network| (network.spec.name.clone(), Change::Network(network.id.clone(), None)))
                    .unzip();
                Ok(changes)
            })
            .await?;
        if batch.is_empty() {
            return ok(&json!({ "NetworksDeleted": deleted }));
        }
        deleted.append(&mut batch);
    }
}

fn is_dangling(state: &State, network: &Network) -> bool {
    !network.spec.ingress && networks::check_unused(state, network).is_ok()
}

fn matches(state: &State, filters: &Filters, network: &Network) -> bool {
    let search = |key, text| {
        filters.any(key, |pattern| regex::Regex::new(pattern).is_ok_and(|regex| regex.is_match(text)))
    };
    !network.predefined
        && search("id", &network.id)
        && search("name", &network.spec.name)
        && filters.labels("label", &network.spec.labels)
        && filters.exact("driver", &network.spec.driver)
        && filters.exact("scope", "swarm")
        && filters.exact("type", "custom")
        && filters.any("dangling", |value| ["1", "true"].contains(&value) == is_dangling(state, network))
}

/// The services in a network with their backends, by name.
fn services(state: &State, network: &Network) -> BTreeMap<String, Value> {
    let mut services = BTreeMap::new();
    for frontend in state.services.values().filter_map(|service| render::frontend(service)) {
        let Some(attachment) = frontend.networks.get(&network.id) else { continue };
        let ports = if network.spec.ingress { frontend.ports.as_slice() } else { &[] };
        let ports: Vec<_> = ports
            .iter()
            .map(|port| format!("Target: {}, Publish: {}", port.target_port, port.published_port))
            .collect();
        let ready =
            state.endpoints.values().filter(|endpoint| endpoint.ready && endpoint.network_id == network.id);
        let tasks: Vec<_> = ready.filter_map(|endpoint| backend(endpoint, &frontend.service_id)).collect();
        let vip = attachment.vip.map(|vip| vip.to_string()).unwrap_or_default();
        services
            .insert(frontend.name, json!({ "VIP": vip, "Ports": ports, "LocalLBIndex": 0, "Tasks": tasks }));
    }
    services
}

fn backend(endpoint: &Endpoint, service: &str) -> Option<Value> {
    let Endpoint { owner: Owner::Task { service_id, task_id }, name, address, host, .. } = endpoint else {
        return None;
    };
    let info = json!({ "Host IP": host });
    (service_id == service)
        .then(|| json!({ "Name": name, "EndpointID": task_id, "EndpointIP": address, "Info": info }))
}
