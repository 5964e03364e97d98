//! Serves the network routes. Overlay networks belong to swarm mode and span all machines. Any other network exists on
//! one machine and is named `MACHINE/NAME`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use swarm_api::{ApiError, IN_USE_BY_TASK};

use super::call::field;
use super::{Call, split_action, survey};
use crate::client::{Request, objects, text};
use crate::engine::Engine;
use crate::engines::{Answers, Engines, each, successes};
use crate::inventory::ambiguous;
use crate::schedule::{self, Needs};
use crate::{Result, lock};

/// How long to wait for managers to learn that a removed container has released its address.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Create {
    name: String,
    driver: String,
    scope: String,
    ingress: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Connect {
    container: String,
}

pub(super) fn spans_machines(network: &Value) -> bool {
    ["swarm", "global"].contains(&text(network, "Scope"))
}

/// Queries all engines for the network of this name, and returns their descriptions of it. The list is never empty.
/// Overlay networks come first, starting with a manager's description.
pub(super) async fn find(engines: &Engines, name: &str, template: &Request) -> Result<Answers<Value>> {
    let (scope, name) = engines.scope(name).await?;
    let mut request = template.clone();
    request.method = Method::GET;
    request.path = format!("/networks/{name}");
    let request = &request;
    let mut answers = each(&scope, |engine| async move { engine.query(request).await }).await;
    let is_overlay = |answer: &Result<Value>| answer.as_ref().is_ok_and(spans_machines);
    // An overlay lingers on a worker for a moment after its removal.
    if scope.len() > 1 && !answers.iter().any(|(engine, answer)| engine.is_manager() && is_overlay(answer)) {
        answers.retain(|(_, answer)| !is_overlay(answer));
    }
    let mut found = successes(answers)?;
    found.sort_by_cached_key(|(engine, it)| (!spans_machines(it), !engine.is_manager()));
    Ok(found)
}

/// Returns the single network that this name refers to, with its containers on all machines.
async fn resolve(engines: &Engines, name: &str, template: &Request) -> Result<(Arc<Engine>, Value)> {
    let mut found = find(engines, name, template).await?;
    if found.len() > 1 && !spans_machines(&found[0].1) {
        return Err(ambiguous(name, found.iter().map(|(engine, it)| (&**engine, text(it, "Name")))));
    }
    let (engine, mut network) = found.remove(0);
    found.retain(|(_, other)| other["Id"] == network["Id"]);
    for (id, endpoint) in found.iter().filter_map(|(_, other)| other["Containers"].as_object()).flatten() {
        field(field(&mut network, "Containers"), id).clone_from(endpoint);
    }
    Ok((engine, network))
}

pub(super) async fn list(mut call: Call<'_>) -> Result {
    let mut networks = Vec::new();
    let mut overlays = BTreeSet::new();
    let answers = call.gather_selected().await?;
    let has_manager = answers.iter().any(|(engine, _)| engine.is_manager());
    for (engine, list) in answers {
        for mut network in objects(list) {
            if !spans_machines(&network) {
                network["Name"] = format!("{}/{}", engine.name(), text(&network, "Name")).into();
            } else if has_manager && !engine.is_manager() || !overlays.insert(text(&network, "Id").to_owned())
            {
                continue;
            }
            networks.push(network);
        }
    }
    call.reply(StatusCode::OK, networks).await
}

pub(super) async fn inspect(mut call: Call<'_>, name: &str) -> Result {
    let (_, network) = resolve(call.engines, name, &call.request).await?;
    call.reply(StatusCode::OK, network).await
}

pub(super) async fn remove(mut call: Call<'_>, name: &str) -> Result {
    let (engine, network) = resolve(call.engines, name, &call.request).await?;
    call.request.path = format!("/networks/{}", text(&network, "Id"));
    if !spans_machines(&network) || !engine.is_manager() {
        return call.forward(&engine).await;
    }
    let primary = call.engines.primary().await?;
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let is_empty = network["Containers"].as_object().is_none_or(serde_json::Map::is_empty);
    while let Err(error) = primary.query(&call.request).await {
        if !is_empty || !error.message.contains(IN_USE_BY_TASK) || Instant::now() > deadline {
            return Err(error);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    call.reply(StatusCode::NO_CONTENT, ()).await
}

pub(super) async fn create(mut call: Call<'_>) -> Result {
    let (mut document, create) = call.document::<Create>()?;
    let (scope, name) = call.engines.scope(&create.name).await?;
    *field(&mut document, "Name") = name.into();
    let engine = if name == create.name {
        place(call.engines, &create, &mut document).await?
    } else {
        Arc::clone(&scope[0])
    };
    call.request.set_json(document.to_string());
    call.forward(&engine).await
}

/// Chooses the engine on which to create a network whose name has no `MACHINE/` prefix. The driver defaults to
/// `overlay` if swarm mode is available.
async fn place(engines: &Engines, create: &Create, document: &mut Value) -> Result<Arc<Engine>> {
    let existing = find(engines, &create.name, &Request::default()).await.unwrap_or_default();
    if existing.iter().any(|(_, network)| network["Name"] == *create.name) {
        return Err(ApiError::new(409, format!("network with name {} already exists", create.name)));
    }
    let primary = engines.primary().await?;
    let is_node = lock(&primary.member).is_local;
    if create.driver == "overlay"
        || create.driver.is_empty() && (is_node || lock(&primary.info).swarm.control_available)
    {
        *field(document, "Driver") = "overlay".into();
        *field(document, "Attachable") = (!create.ingress).into();
        return Ok(primary);
    }
    if create.scope == "swarm" {
        return Ok(primary);
    }
    let mut all = engines.current().await;
    let machines = survey::machines(&all, false).await;
    Ok(all.swap_remove(schedule::choose(&machines, &Needs::default(), engines.settings()?, rand::random())?))
}

/// Connects a container to a network or disconnects it, on the container's machine.
pub(super) async fn connect(mut call: Call<'_>, rest: &str) -> Result {
    let (network, action) = split_action(rest)?;
    let (mut document, connect) = call.document::<Connect>()?;
    let (engine, container) = call.engines.container(&connect.container).await?;
    let found = find(call.engines, network, &Request::default()).await;
    if found.is_ok_and(|found| !spans_machines(&found[0].1) && !survey::ids(&found).contains(&engine.id))
        && engine.is_up()
    {
        return Err(ApiError::bad_request(format!(
            "container {} is on {}, and network {network} is not: only overlay networks span machines",
            connect.container,
            engine.name()
        )));
    }
    let plain = network
        .split_once('/')
        .filter(|(machine, _)| engine.is_called(machine))
        .map_or(network, |(_, name)| name);
    call.request.path = format!("/networks/{plain}/{action}");
    *field(&mut document, "Container") = container.id.into();
    call.request.set_json(document.to_string());
    call.forward(&engine).await
}
