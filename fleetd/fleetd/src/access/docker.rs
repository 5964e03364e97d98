//! Checks each Docker API request against the user's role, and records changes and denied requests in the audit log.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use access_core::deploy::{self, Surroundings};
use access_core::stacks::Scope;
use access_core::{Role as UserRole, change, images, redact, table};
use engine_client::Request;
use serde_json::{Value, json};
use swarm_api::{ApiError, MountType, NetworkSpec, SecretSpec, ServiceSpec};
use swarm_core::FileKind;
use swarm_core::State;
use swarm_core::admit::find;
use swarm_endpoint::{BoxFuture, Filter, Guard};
use tokio::time::timeout;

use super::audit::Pending;
use super::stacks;
use crate::api::secrets::{UNITS_LABEL, is_for_units};
use crate::api::{Api, Role};
use crate::swarm::Node;

/// The query parameter that tells the swarm's socket that a request is already in the audit log.
pub(crate) const AUDITED: &str = "audited";
const FORBIDDEN: u16 = 403;
/// How long the audit log waits to learn which build a tag stands for.
const PIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A person who calls the Docker API: either a named user, or the holder of an administrator's certificate that names
/// no user.
pub(crate) struct Person {
    api: Api,
    client: Role,
    node: Arc<Node>,
    /// The audit entry of the change that is being performed.
    pending: Mutex<Option<Pending>>,
}

impl Guard for Person {
    fn filter(&self, request: &Request, filter: Filter, document: &mut Value) {
        match (&segments(&request.path)[..], self.api.scope()) {
            (["services"] | ["services", _], Some(scope)) => redact::hide_foreign_secrets(&scope, document),
            _ => filter(document),
        }
    }

    fn conclude(&self, status: u16, body: &[u8]) {
        if let Some(pending) = self.replace_pending(None) {
            pending.conclude(status, body);
        }
    }

    fn admit<'a>(&'a self, request: &'a mut Request) -> BoxFuture<'a, Result<Option<Filter>, ApiError>> {
        Box::pin(async move {
            // The previous request may have ended without an answer.
            drop(self.replace_pending(None));
            let mut action = describe(&self.node, request.method.as_str(), &request.path, &request.body);
            // Other parameters, such as a build's arguments, may be secret.
            for name in ["name", "fromImage", "repo", "t"].map(|name| request.parameter(name)) {
                if !name.is_empty() {
                    action += &format!(" ({name})");
                }
            }
            let decision = self.decide(request).await;
            let is_refused = decision.as_ref().is_err_and(|error| error.status == FORBIDDEN);
            if !is_refused && !is_change(request) {
                return decision;
            }
            let mut entry = self.api.audit_entry(&self.client, &action);
            entry.details = details(&self.node, request).await;
            match &decision {
                Err(error) if is_refused => {
                    entry.refusal = Some(error.message.clone());
                    self.api.record_entry(entry);
                }
                Err(error) => {
                    let body = json!({ "message": error.message }).to_string();
                    Pending::new(&self.api, entry).conclude(error.status, body.as_bytes());
                }
                Ok(_) => {
                    request.set(AUDITED, "1");
                    if is_deployment(request) {
                        self.replace_pending(Some(Pending::new(&self.api, entry)));
                    } else {
                        self.api.record_entry(entry);
                    }
                }
            }
            decision
        })
    }
}

fn is_change(request: &Request) -> bool {
    !request.method.is_safe()
        && !matches!(segments(&request.path)[..], ["containers" | "exec", _, "wait" | "resize"])
}

/// Returns whether a change is recorded with its outcome. Other changes are recorded when they begin, because some,
/// such as a shell in a container, may last for days.
fn is_deployment(request: &Request) -> bool {
    matches!(
        segments(&request.path)[..],
        ["services" | "secrets" | "configs" | "networks" | "nodes", ..] | ["images", "load"]
    )
}

pub(super) fn rolls_back(request: &Request) -> bool {
    request.query.iter().any(|(key, value)| key == "rollback" && value == "previous")
}

/// Describes the image and the replicas that a request gives to a service. Returns an empty text for other requests.
pub(crate) async fn details(node: &Node, request: &Request) -> String {
    let ["services", term, ..] = segments(&request.path)[..] else { return String::new() };
    let is_new = request.method == http::Method::POST && request.path == "/services/create";
    let present = node.control.last_seen(|state| {
        let service = find::service(state, term).ok()?;
        (!is_new).then(|| (service.spec.clone(), service.previous_spec.clone()))
    });
    match (request.method.as_str(), present) {
        ("DELETE", Some((spec, _))) => change::of_service(None, &spec),
        ("POST", Some((spec, Some(previous)))) if rolls_back(request) => {
            format!("rollback: {}", change::of_service(Some(&spec), &previous))
        }
        ("POST", present) => {
            let Ok(mut wanted) = swarm_api::decode::<ServiceSpec>(&request.body) else {
                return String::new();
            };
            let before = present.as_ref().map(|(spec, _)| spec);
            // The swarm will pin the image in the same way. If the store does not answer, the request fails anyway.
            let image = wanted.task_template.container_spec.as_ref().map_or("", |it| it.image.as_str());
            if let Ok(Ok(pushed)) = timeout(PIN_TIMEOUT, node.control.pushed_ids(image)).await {
                let has_login = request.headers.get("x-registry-auth").is_some_and(|it| !it.is_empty());
                let is_service_update = has_login || !request.parameter("registryAuthFrom").is_empty();
                swarm_core::images::pin(&mut wanted, before, &pushed, before.is_some() && is_service_update);
            }
            change::of_service(before, &wanted)
        }
        _ => String::new(),
    }
}

pub(super) fn segments(path: &str) -> Vec<&str> {
    path.split('/').skip(1).collect()
}

/// Describes a request for the audit log. The description includes the name of the request's object, because the path
/// often lacks that name or has only an id.
pub(crate) fn describe(node: &Node, method: &str, path: &str, body: &[u8]) -> String {
    let name = match segments(path)[..] {
        ["services" | "networks" | "secrets" | "configs" | "volumes", "create"] => {
            serde_json::from_slice::<Value>(body).unwrap_or_default()["Name"].as_str().map(str::to_owned)
        }
        [kind, id, ..] => node.control.last_seen(|state| match kind {
            "services" => Some(state.services.get(id)?.spec.name.clone()),
            "networks" => Some(state.networks.get(id)?.spec.name.clone()),
            "secrets" => Some(state.secrets.get(id)?.spec.name.clone()),
            "configs" => Some(state.configs.get(id)?.spec.name.clone()),
            _ => None,
        }),
        _ => None,
    };
    name.map_or_else(|| format!("{method} {path}"), |name| format!("{method} {path} ({name})"))
}

impl Person {
    pub(crate) fn new(api: &Api, client: &Role, node: &Arc<Node>) -> Self {
        Self { api: api.clone(), client: client.clone(), node: Arc::clone(node), pending: Mutex::default() }
    }

    fn replace_pending(&self, pending: Option<Pending>) -> Option<Pending> {
        std::mem::replace(&mut self.pending.lock().unwrap_or_else(PoisonError::into_inner), pending)
    }

    async fn decide(&self, request: &mut Request) -> Result<Option<Filter>, ApiError> {
        let user = self.api.user().await.map_err(forbidden)?;
        let role = user.as_ref().map_or(UserRole::Admin, |user| user.role);
        let scope = user.and_then(|user| user.scope);
        table::permit(role, table::Api::Docker, request.method.as_str(), &request.path).map_err(forbidden)?;
        if let Some(scope) = &scope {
            stacks::confine(&self.api, &self.node, scope, request).await?;
        }
        if request.method.is_safe() {
            // The owner of a stack sees the other stacks as a reader does. `Guard::filter` spares the user's own.
            let viewer = if scope.is_some() { UserRole::Read } else { role };
            return Ok(redact::applies(viewer, &request.path).then_some(redact::hide_secrets as Filter));
        }
        if role != UserRole::Admin {
            self.confine(request, scope.as_ref()).await?;
        }
        Ok(None)
    }

    /// Rejects a request that would give access to a host. It also replaces names with ids, so that the request acts on
    /// the objects that were checked.
    async fn confine(&self, request: &mut Request, scope: Option<&Scope>) -> Result<(), ApiError> {
        let path = request.path.clone();
        let method = request.method.clone();
        let control = &self.node.control;
        match (method.as_str(), &segments(&path)[..]) {
            (_, ["services" | "networks" | "secrets", ..]) if !self.api.signer().signs() => {
                return Err(not_a_manager());
            }
            ("POST", ["images", "load"]) => {
                let names = match scope {
                    Some(scope) => images::header_of(scope),
                    None => {
                        self.node.protected_images().await.map_err(|it| ApiError::new(503, it))?.to_header()
                    }
                };
                let names = http::HeaderValue::from_str(&names).map_err(ApiError::bad_request)?;
                request.headers.insert(images::HEADER, names);
            }
            ("POST", ["services", "create"]) => drop(self.confine_service(request, scope, None).await?),
            ("POST", ["services", name, "update"]) => {
                let id = self.confine_service(request, scope, Some(name)).await?;
                request.path = format!("/services/{id}/update");
            }
            ("DELETE", ["services", name]) => {
                let id = self.confine_service(request, scope, Some(name)).await?;
                request.path = format!("/services/{id}");
            }
            ("POST", ["secrets", "create"]) => check_new_secret(request)?,
            ("POST", ["secrets", term, "update"]) => {
                check_new_secret(request)?;
                request.path = format!("/secrets/{}/update", self.changeable_secret(term).await?);
            }
            ("DELETE", ["secrets", term]) => {
                request.path = format!("/secrets/{}", self.changeable_secret(term).await?);
            }
            ("POST", ["networks", "create"]) => {
                let spec: NetworkSpec = swarm_api::decode(&request.body)?;
                deploy::check_network(&spec).map_err(needs_admin)?;
                request.set_json(json!(spec).to_string());
            }
            ("DELETE", ["networks", name]) => {
                let network = control.read(|state| find::network(state, name).cloned()).await?;
                deploy::check_overlay(&network.spec).map_err(needs_admin)?;
                request.path = format!("/networks/{}", network.id);
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that the request's spec gives no access to a host. If the request changes the existing service `name`,
    /// checks that service in the same way, and returns its id. With a `scope`, the objects that the spec uses are judged
    /// by their owners. Without one, they are judged by who else uses them.
    async fn confine_service(
        &self,
        request: &mut Request,
        scope: Option<&Scope>,
        name: Option<&str>,
    ) -> Result<String, ApiError> {
        let has_spec = request.method == http::Method::POST;
        let mut spec: ServiceSpec =
            if has_spec { swarm_api::decode(&request.body)? } else { ServiceSpec::default() };
        let rolls_back = rolls_back(request);
        let mut cluster = Surroundings::default();
        if scope.is_none() {
            self.survey_machines(&mut cluster, &spec).await?;
        }
        let check = |state: &State| -> Result<String, ApiError> {
            resolve_networks(state, &mut spec)?;
            let service = name.map(|name| find::service(state, name)).transpose()?;
            let previous = service.and_then(|it| it.previous_spec.as_ref());
            let restored = if rolls_back { previous } else { None };
            // A user may stop a service even if an administrator has shared its volumes with a privileged one.
            let is_stop =
                service.is_some_and(|it| !has_spec || (!rolls_back && deploy::only_stops(&it.spec, &spec)));
            if scope.is_some() || is_stop {
                cluster.overlays = overlays(state);
            } else {
                survey(&mut cluster, state);
            }
            if let Some(scope) = scope {
                let wanted = has_spec.then_some(&spec).into_iter().chain(restored);
                stacks::check_service(scope, state, service.map(|it| &it.spec), wanted).map_err(forbidden)?;
            }
            cluster.check_service(&spec).map_err(needs_admin)?;
            let Some(service) = service else { return Ok(String::new()) };
            let in_service = |field| needs_admin(format!("changes of a service with {field}"));
            cluster.check_service(&service.spec).map_err(in_service)?;
            restored.iter().try_for_each(|spec| cluster.check_service(spec)).map_err(needs_admin)?;
            Ok(service.id.clone())
        };
        let id = self.node.control.read(check).await?;
        if has_spec {
            request.set_json(json!(spec).to_string());
        }
        Ok(id)
    }

    /// Returns the id of a secret, unless it is for units.
    async fn changeable_secret(&self, term: &str) -> Result<String, ApiError> {
        let secret =
            self.node.control.read(|state| find::file(state, FileKind::Secret, term).cloned()).await?;
        check_not_for_units(&secret.spec)?;
        Ok(secret.id)
    }

    /// Fills `cluster` with the machines' volumes and ports, as far as they may matter for `spec`.
    async fn survey_machines(&self, cluster: &mut Surroundings, spec: &ServiceSpec) -> Result<(), ApiError> {
        let look = |state: &State| {
            let published =
                state.services.values().flat_map(|it| &it.endpoint.ports).map(|it| it.published_port);
            let of_tasks = state.tasks.values().flat_map(|it| &it.host_ports).map(|it| it.published_port);
            Ok((specs(state).any(has_volume), BTreeSet::from_iter(published.chain(of_tasks))))
        };
        let (has_volumes, published) = self.node.control.read(look).await?;
        if has_volumes || has_volume(spec) {
            cluster.host_volumes.extend(self.node.endpoint.mounting_volumes().await?);
        }
        let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports).map(|it| it.published_port);
        if ports.any(|port| port != 0 && !published.contains(&port)) {
            let occupied = self.node.occupied_ports().await.map_err(|error| ApiError::new(503, error))?;
            cluster.host_ports = &occupied - &published;
        }
        Ok(())
    }
}

fn check_new_secret(request: &mut Request) -> Result<(), ApiError> {
    let spec: SecretSpec = swarm_api::decode(&request.body)?;
    check_not_for_units(&spec)?;
    request.set_json(json!(spec).to_string());
    Ok(())
}

fn check_not_for_units(spec: &SecretSpec) -> Result<(), ApiError> {
    if is_for_units(spec) {
        return Err(needs_admin(format!("changes of a secret with the label {UNITS_LABEL}")));
    }
    Ok(())
}

/// Replaces the names of a spec's networks with their ids.
pub(super) fn resolve_networks(state: &State, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    for network in spec.networks.iter_mut().chain(&mut spec.task_template.networks) {
        network.target = find::network(state, &network.target)?.id.clone();
    }
    Ok(())
}

/// Fills `cluster` with the swarm's overlay networks, and with the volumes and secrets that the role `deploy` may not
/// use. Those are the volumes and secrets of every service that has access to a host, or would have it after a rollback,
/// and the secrets of units.
pub(crate) fn survey(cluster: &mut Surroundings, state: &State) {
    cluster.overlays = overlays(state);
    let of_units = state.secrets.values().filter(|secret| is_for_units(&secret.spec));
    cluster.protect(specs(state));
    cluster.protect_secrets(of_units.map(|secret| secret.id.clone()));
}

pub(super) fn overlays(state: &State) -> BTreeSet<String> {
    let overlays = state.networks.values().filter(|it| deploy::check_overlay(&it.spec).is_ok());
    overlays.map(|network| network.id.clone()).collect()
}

pub(crate) fn specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    state.services.values().flat_map(|service| service.previous_spec.iter().chain([&service.spec]))
}

fn has_volume(spec: &ServiceSpec) -> bool {
    spec.task_template.container_spec.iter().flat_map(|it| &it.mounts).any(|it| it.kind == MountType::Volume)
}

fn needs_admin(field: String) -> ApiError {
    ApiError::new(FORBIDDEN, UserRole::Deploy.refusal(&field, UserRole::Admin))
}

pub(super) fn forbidden(reason: String) -> ApiError {
    ApiError::new(FORBIDDEN, reason)
}

pub(super) fn not_a_manager() -> ApiError {
    ApiError::new(503, "this machine is a worker: use a manager of the cluster")
}
