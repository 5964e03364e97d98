//! The handlers of `/services`.

use http::StatusCode;
use swarm_api::{ApiError, Service, ServiceSpec};
use swarm_core::admit::{check_version, find, services};
use swarm_core::registry_auth::Stored;
use swarm_core::{Change, ServiceRecord, defaults, images, render};

use super::{Call, Response, builds, created, empty, ok};
use crate::{Control, Result, new_id, now};

const CREDENTIALS_DROPPED: &str = "the service's stored credentials are for another registry, and are no longer \
    used: if the new image needs a login, update the service with --with-registry-auth";

pub(super) async fn list(control: &Control, call: &Call) -> Result<Response> {
    let filters = call.filters(&["id", "name", "label", "mode", "runtime"])?;
    let with_status = call.api_minor >= 41 && call.strict_flag("status")?;
    let matches = |service: &Service| {
        filters.identity(&service.id, &service.spec.name, &service.spec.labels)
            && filters.exact("runtime", "container")
    };
    let services = control.read(|state| {
        let mut statuses = if with_status { render::service_statuses(state) } else { Default::default() };
        let services = state.services.values().filter(|service| filters.exact("mode", service.mode().name()));
        Ok(services
            .map(|service| Service {
                service_status: statuses.remove(service.id.as_str()),
                ..render::service(state, service)
            })
            .filter(matches)
            .collect::<Vec<_>>())
    });
    ok(&services.await?)
}

pub(super) async fn inspect(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let with_defaults = call.strict_flag("insertDefaults")?;
    let mut service = control.read(|state| Ok(render::service(state, find::service(state, term)?))).await?;
    if with_defaults {
        defaults::insert(&mut service.spec);
    }
    ok(&service)
}

pub(super) async fn create(control: &Control, call: &Call) -> Result<Response> {
    let id = new_id();
    let mut spec = call.body::<ServiceSpec>()?;
    let auth = call.registry_auth().unwrap_or_default();
    crate::autoscale::check_labels(&spec)?;
    control.check_copies(&spec)?;
    let pushed = builds::of(control, &spec).await?;
    images::pin(&mut spec, None, &pushed, false);
    control
        .write(&mut |state| services::create(state, id.clone(), spec.clone(), auth.clone(), now()).map(store))
        .await?;
    created(&id)
}

pub(super) async fn update(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let spec = call.body::<ServiceSpec>()?;
    let version = call.version("service")?;
    crate::autoscale::check_labels(&spec)?;
    if call.query.text("rollback") != "previous" {
        control.check_copies(&spec)?;
    }
    let pushed = builds::of(control, &spec).await?;
    // `docker service update` always says where the credentials come from, and `docker service scale` never does.
    let is_service_update = call.registry_auth().is_some() || !call.query.text("registryAuthFrom").is_empty();
    let mut drops_credentials = false;
    control
        .write(&mut |state| {
            let old = find::service(state, term)?;
            check_version(&old.version, version)?;
            let new = match call.query.text("rollback") {
                "" | "none" => {
                    let auth = registry_auth(call, old, &spec)?;
                    drops_credentials = auth.is_empty() && !old.registry_auth.is_empty();
                    let mut spec = spec.clone();
                    images::pin(&mut spec, Some(&old.spec), &pushed, is_service_update);
                    services::update(state, old, spec, auth, now())
                }
                "previous" => {
                    services::roll_back(state, old, "manually requested rollback".to_owned(), now())
                }
                other => Err(ApiError::bad_request(format!("unrecognized rollback option {other}"))),
            };
            new.map(store)
        })
        .await?;
    ok(&serde_json::json!({ "Warnings": drops_credentials.then_some([CREDENTIALS_DROPPED]) }))
}

pub(super) async fn remove(control: &Control, term: &str) -> Result<Response> {
    control
        .write(&mut |state| Ok(vec![Change::Service(find::service(state, term)?.id.clone(), None)]))
        .await?;
    Ok(empty(StatusCode::OK))
}

/// Returns the credentials to store with `spec`: those of the request, or else stored ones for the same registry.
fn registry_auth(call: &Call, old: &ServiceRecord, spec: &ServiceSpec) -> Result<String> {
    let stored = match (call.registry_auth(), call.query.text("registryAuthFrom")) {
        (Some(given), _) => return Ok(given),
        (None, "" | "spec") => Stored::current(old),
        (None, "previous-spec") => Stored::previous(old)
            .ok_or_else(|| ApiError::bad_request("service does not have a previous spec"))?,
        (None, _) => return Err(ApiError::bad_request("unsupported registryAuthFrom value")),
    };
    Ok(stored.for_image_of(&spec.task_template).to_owned())
}

fn store(service: ServiceRecord) -> Vec<Change> {
    vec![Change::Service(service.id.clone(), Some(Box::new(service)))]
}
