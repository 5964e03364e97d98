//! Checks each Docker API request against the user's role, and records changes and denied requests in the audit log.

use std::sync::Arc;

use access_core::deploy::{self, Surroundings};
use access_core::{Role as UserRole, images, redact, table};
use engine_client::Request;
use serde_json::{Value, json};
use swarm_api::{ApiError, MountType, NetworkSpec, ServiceSpec};
use swarm_core::State;
use swarm_core::admit::find;
use swarm_endpoint::{BoxFuture, Filter, Guard};

use crate::api::{Api, Role};
use crate::swarm::Node;

/// The query parameter that tells the swarm's socket that a request is already in the audit log.
pub(crate) const AUDITED: &str = "audited";
const FORBIDDEN: u16 = 403;

/// A person who calls the Docker API: either a named user, or the holder of an administrator's certificate that names
/// no user.
pub(crate) struct Person {
    pub(crate) api: Api,
    pub(crate) client: Role,
    pub(crate) node: Arc<Node>,
}

impl Guard for Person {
    fn admit<'a>(&'a self, request: &'a mut Request) -> BoxFuture<'a, Result<Option<Filter>, ApiError>> {
        Box::pin(async move {
            let mut action = describe(&self.node, request.method.as_str(), &request.path, &request.body);
            // Other parameters, such as a build's arguments, may be secret.
            for name in ["name", "fromImage", "repo", "t"].map(|name| request.parameter(name)) {
                if !name.is_empty() {
                    action += &format!(" ({name})");
                }
            }
            let decision = self.decide(request).await;
            match &decision {
                Err(error) if error.status == FORBIDDEN => {
                    self.api.audit(&self.client, &action, Some(&error.message))
                }
                Ok(_) if is_change(request) => {
                    self.api.audit(&self.client, &action, None);
                    request.set(AUDITED, "1");
                }
                _ => {}
            }
            decision
        })
    }
}

fn is_change(request: &Request) -> bool {
    !request.method.is_safe()
        && !matches!(segments(&request.path)[..], ["containers" | "exec", _, "wait" | "resize"])
}

fn segments(path: &str) -> Vec<&str> {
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
    async fn decide(&self, request: &mut Request) -> Result<Option<Filter>, ApiError> {
        let forbidden = |reason: String| ApiError::new(FORBIDDEN, reason);
        let role = self.api.user().await.map_err(forbidden)?.map_or(UserRole::Admin, |user| user.role);
        table::permit(role, table::Api::Docker, request.method.as_str(), &request.path).map_err(forbidden)?;
        if request.method.is_safe() {
            return Ok(redact::applies(role, &request.path).then_some(redact::hide_secrets as Filter));
        }
        if role != UserRole::Admin {
            self.confine(request).await?;
        }
        Ok(None)
    }

    /// Rejects a request that would give access to a host. It also replaces names with ids, so that the request acts on
    /// the objects that were checked.
    async fn confine(&self, request: &mut Request) -> Result<(), ApiError> {
        let path = request.path.clone();
        let method = request.method.clone();
        let control = &self.node.control;
        match (method.as_str(), &segments(&path)[..]) {
            (_, ["services" | "networks", ..]) if !self.api.signer().signs() => {
                return Err(ApiError::new(503, "this machine is a worker: use a manager of the cluster"));
            }
            ("POST", ["images", "load"]) => {
                let protected =
                    self.node.protected_images().await.map_err(|error| ApiError::new(503, error))?;
                let names =
                    http::HeaderValue::from_str(&protected.to_header()).map_err(ApiError::bad_request)?;
                request.headers.insert(images::HEADER, names);
            }
            ("POST", ["services", "create"]) => drop(self.confine_service(request, None).await?),
            ("POST", ["services", name, "update"]) => {
                let id = self.confine_service(request, Some(name)).await?;
                request.path = format!("/services/{id}/update");
            }
            ("DELETE", ["services", name]) => {
                let id = self.confine_service(request, Some(name)).await?;
                request.path = format!("/services/{id}");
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
    /// checks that service in the same way, and returns its id.
    async fn confine_service(&self, request: &mut Request, name: Option<&str>) -> Result<String, ApiError> {
        let has_spec = request.method == http::Method::POST;
        let mut spec: ServiceSpec =
            if has_spec { swarm_api::decode(&request.body)? } else { ServiceSpec::default() };
        let rolls_back = request.query.iter().any(|(key, value)| key == "rollback" && value == "previous");
        let mut cluster = Surroundings::default();
        if has_volume(&spec) || self.node.control.read(|state| Ok(specs(state).any(has_volume))).await? {
            cluster.host_volumes.extend(self.node.endpoint.mounting_volumes().await?);
        }
        let check = |state: &State| -> Result<String, ApiError> {
            survey(&mut cluster, state);
            for network in spec.networks.iter_mut().chain(&mut spec.task_template.networks) {
                network.target = find::network(state, &network.target)?.id.clone();
            }
            cluster.check_service(&spec).map_err(needs_admin)?;
            let Some(name) = name else { return Ok(String::new()) };
            let service = find::service(state, name)?;
            let in_service = |field| needs_admin(format!("changes of a service with {field}"));
            cluster.check_service(&service.spec).map_err(in_service)?;
            if rolls_back && let Some(previous) = &service.previous_spec {
                cluster.check_service(previous).map_err(needs_admin)?;
            }
            Ok(service.id.clone())
        };
        let id = self.node.control.read(check).await?;
        if has_spec {
            request.set_json(json!(spec).to_string());
        }
        Ok(id)
    }
}

/// Fills `cluster` with the swarm's overlay networks, and with the volumes and secrets that the role `deploy` may not
/// use. Those are the volumes and secrets of every service that has access to a host.
pub(crate) fn survey(cluster: &mut Surroundings, state: &State) {
    let overlays = state.networks.values().filter(|it| deploy::check_overlay(&it.spec).is_ok());
    cluster.overlays = overlays.map(|network| network.id.clone()).collect();
    cluster.protect(state.services.values().map(|service| &service.spec));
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
