//! Looks up the objects that a Docker request names, so that `access_core::stacks` can decide whether the owner of some
//! stacks may use them. It also keeps services with access to a host out of the stacks that users own.

use access_core::deploy::Surroundings;
use access_core::stacks::{Kind, Scope, stack_of};
use engine_client::Request;
use serde_json::json;
use swarm_api::{ApiError, NetworkSpec, SecretSpec, ServiceSpec};
use swarm_core::admit::{files, find};
use swarm_core::{FileKind, State, TaskRecord};

use super::docker::{forbidden, not_a_manager, overlays, resolve_networks, segments};
use crate::api::Api;
use crate::swarm::Node;

impl Api {
    /// Returns the stacks of this connection's user, without checking that the user is still active.
    pub(crate) fn scope(&self) -> Option<Scope> {
        self.access.users.borrow().present.get(&self.caller.as_ref()?.issued.serial)?.terms.scope.clone()
    }
}

/// Rejects a request that the role `deploy` may send, if it reaches beyond `scope`. It also replaces names with ids, so
/// that the request acts on the objects that were checked. Changes of services are left to [`check_service`].
pub(super) async fn confine(
    api: &Api,
    node: &Node,
    scope: &Scope,
    request: &mut Request,
) -> Result<(), ApiError> {
    let path = request.path.clone();
    let path = segments(&path);
    let method = request.method.clone();
    let is_for_logs = matches!(path[..], ["services" | "tasks" | "containers", _, .., "logs"]);
    match (method.as_str(), &path[..]) {
        ("GET" | "HEAD", _) if !is_for_logs => return Ok(()),
        ("POST", ["auth"] | ["images", "load"]) | ("POST" | "DELETE", ["services", ..]) => return Ok(()),
        _ if !api.signer().signs() => return Err(not_a_manager()),
        _ => {}
    }
    node.control.read(|state| confine_in(state, scope, &path, request)).await
}

fn confine_in(state: &State, scope: &Scope, path: &[&str], request: &mut Request) -> Result<(), ApiError> {
    let file_kind = if path.first() == Some(&"secrets") { FileKind::Secret } else { FileKind::Config };
    let kind = kind_of(file_kind);
    let check_task = |task: &TaskRecord| {
        scope
            .check_owner(Kind::Service, &task.service_name, stack_of(&task.service_labels))
            .map_err(forbidden)
    };
    match (request.method.clone().as_str(), path) {
        ("GET", ["services", term, "logs"]) => {
            let service = find::service(state, term)?;
            scope
                .check_owner(Kind::Service, &service.spec.name, stack_of(&service.spec.labels))
                .map_err(forbidden)?;
            request.path = format!("/services/{}/logs", service.id);
        }
        ("GET", ["tasks", term, "logs"]) => {
            let task = find::task(state, term)?;
            check_task(task)?;
            request.path = format!("/tasks/{}/logs", task.id);
        }
        ("GET", ["containers", .., term, "logs"]) => {
            let outside = || {
                forbidden(scope.refusal(&format!("the logs of {term}, which is not a task of its stacks")))
            };
            let (task, container) = task_of_container(state, term).ok_or_else(outside)?;
            check_task(task)?;
            request.path = format!("/containers/{container}/logs");
        }
        ("POST", ["networks", "create"]) => {
            let spec: NetworkSpec = swarm_api::decode(&request.body)?;
            scope.check_new(Kind::Network, &spec.name, stack_of(&spec.labels)).map_err(forbidden)?;
        }
        ("DELETE", ["networks", term]) => {
            let network = find::network(state, term)?;
            scope
                .check_owner(Kind::Network, &network.spec.name, stack_of(&network.spec.labels))
                .map_err(forbidden)?;
            request.path = format!("/networks/{}", network.id);
        }
        ("POST", ["secrets" | "configs", "create"]) => {
            let spec: SecretSpec = swarm_api::decode(&request.body)?;
            scope.check_new(kind, &spec.name, stack_of(&spec.labels)).map_err(forbidden)?;
            request.set_json(json!(spec).to_string());
        }
        ("POST", [resource @ ("secrets" | "configs"), term, "update"]) => {
            let spec: SecretSpec = swarm_api::decode(&request.body)?;
            let file = find::file(state, file_kind, term)?;
            let stack = stack_of(&file.spec.labels);
            scope.check_update(kind, &file.spec.name, stack, stack_of(&spec.labels)).map_err(forbidden)?;
            request.path = format!("/{resource}/{}/update", file.id);
            request.set_json(json!(spec).to_string());
        }
        ("DELETE", [resource @ ("secrets" | "configs"), term]) => {
            let file = find::file(state, file_kind, term)?;
            scope.check_owner(kind, &file.spec.name, stack_of(&file.spec.labels)).map_err(forbidden)?;
            request.path = format!("/{resource}/{}", file.id);
        }
        // A route that the table opens to the role `deploy` stays closed here until it has an arm above.
        (method, _) => return Err(forbidden(scope.refusal(&format!("{method} {}", request.path)))),
    }
    Ok(())
}

/// Finds a task by its container's name or by the beginning of its container's id, and returns it with that id.
fn task_of_container<'a>(state: &'a State, term: &str) -> Option<(&'a TaskRecord, String)> {
    let mut found = state.tasks.values().filter_map(|task| {
        let id = state.status(task).container_status.as_ref()?.container_id.clone();
        (!id.is_empty() && (id.starts_with(term) || task.name() == term)).then_some((&**task, id))
    });
    let first = found.next()?;
    found.next().is_none().then_some(first)
}

/// Checks a change of a service. `present` is the service's spec, unless the service is new. `wanted` has the specs that
/// the service may get, whose networks are named by id.
pub(super) fn check_service<'a>(
    scope: &Scope,
    state: &State,
    present: Option<&ServiceSpec>,
    wanted: impl Iterator<Item = &'a ServiceSpec>,
) -> Result<(), String> {
    if let Some(present) = present {
        scope.check_owner(Kind::Service, &present.name, stack_of(&present.labels))?;
    }
    for spec in wanted {
        let stack = stack_of(&spec.labels);
        match present {
            Some(present) => {
                scope.check_update(Kind::Service, &present.name, stack_of(&present.labels), stack)?
            }
            None => scope.check_new(Kind::Service, &spec.name, stack)?,
        }
        scope.check_resources(spec)?;
        scope.check_directories(spec, super::docker::specs(state))?;
        // The swarm itself refuses an id that names no object, and nobody can choose the id of a new object.
        let attachments = spec.networks.iter().chain(&spec.task_template.networks);
        for network in attachments.filter_map(|it| state.networks.get(&it.target)) {
            scope.check_use(Kind::Network, &network.spec.name, stack_of(&network.spec.labels))?;
        }
        for reference in files::references(&spec.task_template) {
            if let Some(file) = state.files(reference.kind).get(reference.id) {
                scope.check_use(kind_of(reference.kind), &file.spec.name, stack_of(&file.spec.labels))?;
            }
        }
    }
    Ok(())
}

fn kind_of(kind: FileKind) -> Kind {
    if kind == FileKind::Secret { Kind::Secret } else { Kind::Config }
}

/// Checks that the stacks of `scope` can be given to a user.
pub(crate) async fn check_grant(node: &Node, scope: &Scope) -> Result<Result<(), String>, ApiError> {
    let check = |state: &State| {
        let mut specs = state.services.values().map(|service| &service.spec);
        Ok(specs.try_for_each(|spec| check_beside(scope, state, spec)))
    };
    node.control.read(check).await
}

/// Checks a request that creates, updates or rolls back a service, whoever sends it, against the stacks that users own.
/// The owner of a stack controls its images, secrets and volumes, and so would control a privileged service in it.
pub(crate) async fn check_change(
    api: &Api,
    node: &Node,
    path: &str,
    rolls_back: bool,
    body: &[u8],
) -> Result<(), ApiError> {
    let path = segments(path.trim_end_matches('/'));
    let (["services", term @ "create"] | ["services", term, "update"]) = path[..] else { return Ok(()) };
    let scopes =
        Vec::from_iter(api.access.users.borrow().scopes().map(|(user, it)| (user.to_owned(), it.clone())));
    if scopes.is_empty() {
        return Ok(());
    }
    let mut spec: ServiceSpec = swarm_api::decode(body)?;
    let check = |state: &State| {
        if rolls_back && path.len() == 3 {
            spec = find::service(state, term)?.previous_spec.clone().unwrap_or_default();
        }
        for (user, scope) in &scopes {
            if scope.owns(stack_of(&spec.labels)) {
                resolve_networks(state, &mut spec)?;
            }
            let because = |problem| forbidden(format!("because of the stacks of user `{user}`, {problem}"));
            check_beside(scope, state, &spec).map_err(because)?;
        }
        Ok(())
    };
    node.control.read(check).await
}

/// Checks that a service can exist while a user has `scope`.
fn check_beside(scope: &Scope, state: &State, spec: &ServiceSpec) -> Result<(), String> {
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };
    if !scope.owns(Some(stack)) {
        return scope.check_neighbour(stack);
    }
    let mut cluster = Surroundings::default();
    cluster.overlays = overlays(state);
    cluster.check_service(spec).map_err(|field| {
        format!(
            "the service {} cannot have access to a host ({field}) in the stack {stack}: move it to a stack that no \
             user owns",
            spec.name
        )
    })
}
