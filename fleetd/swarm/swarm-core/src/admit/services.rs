//! Creating, updating and rolling back services.

use std::collections::BTreeSet;

use swarm_api::{ApiError, NetworkAttachmentConfig, Plugin, ServiceSpec, Timestamp};

use super::{Result, endpoint, files, find, require, spec};
use crate::placement::drivers;
use crate::{Mode, ServiceRecord, State, defaults, volumes};

/// Creates a service. A service without a name is named after its id.
pub fn create(
    state: &State,
    id: String,
    mut spec: ServiceSpec,
    registry_auth: String,
    now: Timestamp,
) -> Result<ServiceRecord> {
    if spec.name.is_empty() {
        spec.name = format!("service_{id:.8}");
    }
    check_drivers(state, &spec, &[])?;
    let mut service = complete(
        state,
        ServiceRecord { id, spec, registry_auth, created_at: now, updated_at: now, ..Default::default() },
    )?;
    check_order(&service.spec)?;
    volumes::record_default(&mut service.spec);
    let name = &service.spec.name;
    if state.services.values().any(|other| other.spec.name.eq_ignore_ascii_case(name)) {
        return Err(ApiError::exists(format!(
            "name conflicts with an existing object: service {name} already exists"
        )));
    }
    Ok(service)
}

/// Applies an update, which creates the next generation of a service. A service that an earlier release created with
/// volumes keeps its volume policy until it gets a label.
pub fn update(
    state: &State,
    old: &ServiceRecord,
    spec: ServiceSpec,
    registry_auth: String,
    now: Timestamp,
) -> Result<ServiceRecord> {
    let asks_for_default = volumes::asks_for_default(&spec);
    let mut service = next_generation(state, old, spec, registry_auth, now)?;
    // A service that an earlier release accepted with two writers can still be updated.
    if check_order(&old.spec).is_ok() {
        check_order(&service.spec)?;
    }
    if asks_for_default {
        volumes::record_default(&mut service.spec);
    } else {
        volumes::record_default_after(&old.spec, &mut service.spec);
    }
    Ok(service)
}

/// Checks what can be checked of a spec without a swarm, and returns the spec as a client would read it back, except
/// that networks keep their names.
pub fn normalised(mut spec: ServiceSpec) -> Result<ServiceSpec> {
    spec.labels = volumes::user_labels(&spec);
    refuse(volumes::replicated::objection_to_spec(&spec))?;
    spec::normalise(&mut spec)?;
    check_order(&spec)?;
    Ok(spec)
}

fn check_order(spec: &ServiceSpec) -> Result<()> {
    refuse(volumes::objection_to_order(spec))
}

fn refuse(objection: Option<String>) -> Result<()> {
    objection.map_or(Ok(()), |objection| Err(ApiError::bad_request(objection)))
}

fn next_generation(
    state: &State,
    old: &ServiceRecord,
    spec: ServiceSpec,
    registry_auth: String,
    now: Timestamp,
) -> Result<ServiceRecord> {
    if spec.name != old.spec.name {
        return Err(ApiError::unsupported("renaming services is not supported"));
    }
    if Mode::of(&spec).name() != old.mode().name() {
        return Err(ApiError::unsupported("service mode change is not allowed"));
    }
    check_drivers(state, &spec, &drivers(&old.spec.task_template))?;
    let service = ServiceRecord {
        spec,
        registry_auth,
        previous_spec: Some(old.spec.clone()),
        previous_registry_auth: old.registry_auth.clone(),
        updated_at: now,
        generation: old.generation + 1,
        rollback: None,
        ..old.clone()
    };
    complete(state, service)
}

/// Swaps a service's spec with its previous spec. The previous spec is checked again, since its secrets or ports may no
/// longer be available.
pub fn roll_back(
    state: &State,
    old: &ServiceRecord,
    reason: String,
    now: Timestamp,
) -> Result<ServiceRecord> {
    let missing = || ApiError::precondition(format!("service {} does not have a previous spec", old.id));
    let spec = old.previous_spec.clone().ok_or_else(missing)?;
    let labels = spec.labels.clone();
    let mut service = next_generation(state, old, spec, old.previous_registry_auth.clone(), now)?;
    // The stored labels hold the volume policy that the previous spec had.
    service.spec.labels = labels;
    Ok(ServiceRecord { rollback: (!old.mode().is_job()).then_some(reason), ..service })
}

fn complete(state: &State, mut service: ServiceRecord) -> Result<ServiceRecord> {
    let spec = &mut service.spec;
    spec.labels = volumes::user_labels(spec);
    resolve_networks(
        state,
        if spec.task_template.networks.is_empty() {
            &mut spec.networks
        } else {
            &mut spec.task_template.networks
        },
    )?;
    refuse(volumes::replicated::objection_to_spec(spec))?;
    spec::normalise(spec)?;
    refuse(volumes::replicated::objection_in_swarm(state, spec))?;
    files::check_references(state, &spec.task_template)?;
    service.fingerprint = defaults::fingerprint(spec);
    service.endpoint = endpoint::allocate(state, &service)?;
    Ok(service)
}

/// Checks that each driver in a spec is available on some node, even a node that is down. Drivers that the service
/// already uses are not checked.
fn check_drivers(state: &State, spec: &ServiceSpec, existing: &[Plugin]) -> Result<()> {
    let nodes: Vec<_> = state.nodes.keys().filter_map(|machine| state.presence(machine)).collect();
    for Plugin { kind, name } in drivers(&spec.task_template).iter().filter(|it| !existing.contains(it)) {
        let reported = nodes.iter().flat_map(|node| &node.description.engine.plugins);
        let names: BTreeSet<_> = reported.filter(|it| it.kind == *kind).map(|it| it.name.as_str()).collect();
        require(
            nodes.is_empty() || names.contains(name.as_str()),
            format_args!(
                "no node has the {} driver {name:?}: use {}",
                kind.to_lowercase(),
                Vec::from_iter(names).join(" or ")
            ),
        )?;
    }
    Ok(())
}

/// Replaces the names of networks with their ids.
fn resolve_networks(state: &State, attachments: &mut [NetworkAttachmentConfig]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for attachment in attachments {
        let network = find::network(state, &attachment.target)?;
        let name = &network.spec.name;
        require(
            !network.spec.ingress,
            format_args!("Service cannot be explicitly attached to the ingress network {name:?}"),
        )?;
        require(seen.insert(&network.id), format_args!("network {name} is attached more than once"))?;
        attachment.target.clone_from(&network.id);
    }
    Ok(())
}
