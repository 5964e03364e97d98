//! Validates a service spec on its own, without regard to the swarm's other objects.

use std::collections::BTreeSet;

use swarm_api::{
    ApiError, ContainerSpec, Healthcheck, NodeDescription, Replicated, ReplicatedJob, ResourceRequirements,
    ServiceSpec, TaskSpec, UpdateConfig,
};

use super::{Result, check_dns_name, image, require, settings};
use crate::placement::Constraint;
use crate::template::Context;
use crate::{Mode, TaskRecord, volumes};

/// The maximum number of tasks per service, so that a typing error cannot fill the store.
const MAX_TASKS: u64 = 100_000;
/// The maximum size of a spec. A slot's old and new tasks and their assignments must fit into one transaction.
const MAX_BYTES: usize = 200 << 10;
const PROPAGATIONS: [&str; 7] = ["", "private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// Checks a spec, and fills in the few fields that Docker fills in.
pub(super) fn normalise(spec: &mut ServiceSpec) -> Result<()> {
    normalise_template(&mut spec.task_template)?;
    normalise_mode(spec)?;
    check_dns_name(&spec.name)?;
    check_template(&spec.task_template)?;
    settings::check(spec)?;
    spec.update_config.iter().chain(&spec.rollback_config).try_for_each(check_update)?;
    if let Some(objection) = volumes::objection_to_label(spec) {
        return Err(ApiError::bad_request(objection));
    }
    let size = serde_json::to_vec(spec).map_or(0, |json| json.len());
    require(
        size <= MAX_BYTES,
        format_args!(
            "the service spec has {size} bytes, the limit is {MAX_BYTES}: move large values into a config"
        ),
    )?;
    check_expansion(spec)
}

fn normalise_template(template: &mut TaskSpec) -> Result<()> {
    if !["", "container"].contains(&template.runtime.as_str()) {
        return Err(ApiError::bad_request("unsupported runtime"));
    }
    "container".clone_into(&mut template.runtime);
    let container = template
        .container_spec
        .as_mut()
        .ok_or_else(|| ApiError::bad_request("mismatched Runtime and *Spec fields"))?;
    if container.isolation.is_empty() {
        "default".clone_into(&mut container.isolation);
    }
    Ok(())
}

fn normalise_mode(spec: &mut ServiceSpec) -> Result<()> {
    let given = &spec.mode;
    let given = [
        given.replicated.is_some(),
        given.global.is_some(),
        given.replicated_job.is_some(),
        given.global_job.is_some(),
    ];
    if given.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(ApiError::bad_request("must specify only one service mode"));
    }
    let mode = Mode::of(spec);
    let tasks = match mode {
        Mode::Replicated(replicas) => {
            spec.mode.replicated = Some(Replicated { replicas: Some(replicas) });
            replicas
        }
        Mode::ReplicatedJob { concurrent, total } => {
            spec.mode.replicated_job =
                Some(ReplicatedJob { max_concurrent: Some(concurrent), total_completions: Some(total) });
            total
        }
        Mode::Global | Mode::GlobalJob => 0,
    };
    require(
        tasks <= MAX_TASKS,
        format_args!("a service can have at most {MAX_TASKS} replicas, not {tasks}"),
    )?;
    require(!mode.is_job() || spec.update_config.is_none(), "Jobs may not have an update config")
}

fn check_template(template: &TaskSpec) -> Result<()> {
    template.resources.iter().try_for_each(check_resources)?;
    if let Some(policy) = &template.restart_policy {
        require(policy.delay.unwrap_or(0) >= 0, "TaskSpec: restart-delay cannot be negative")?;
        require(policy.window.unwrap_or(0) >= 0, "TaskSpec: restart-window cannot be negative")?;
    }
    for constraint in template.placement.iter().flat_map(|placement| &placement.constraints) {
        constraint.parse::<Constraint>().map_err(|error| ApiError::rpc(500, "Unknown", error))?;
    }
    template.container_spec.iter().try_for_each(check_container)
}

fn check_resources(resources: &ResourceRequirements) -> Result<()> {
    let limits = resources.limits.clone().unwrap_or_default();
    let reserved = resources.reservations.clone().unwrap_or_default();
    for (cpus, memory) in
        [(limits.nano_cpus, limits.memory_bytes), (reserved.nano_cpus, reserved.memory_bytes)]
    {
        require(
            cpus == 0 || cpus >= 1_000_000,
            format_args!("invalid cpu value {}: Must be at least 0.001", cpus as f64 / 1e9),
        )?;
        require(
            memory == 0 || memory >= 4 << 20,
            format_args!("invalid memory value {memory}: Must be at least 4MiB"),
        )?;
    }
    let mut counts = reserved.generic_resources.iter().flat_map(|resource| &resource.discrete_resource_spec);
    counts.try_for_each(|count| {
        require(count.value >= 0, format_args!("invalid argument for resource {}", count.kind))
    })
}

fn check_container(container: &ContainerSpec) -> Result<()> {
    let name = &container.image;
    require(!name.is_empty(), "ContainerSpec: image reference must be provided")?;
    require(
        image::is_reference(name),
        format_args!("ContainerSpec: {name:?} is not a valid repository/tag"),
    )?;
    let mut targets = BTreeSet::new();
    for mount in &container.mounts {
        require(
            targets.insert(&mount.target),
            format_args!("ContainerSpec: duplicate mount point: {}", mount.target),
        )?;
        if let Some(bind) =
            mount.bind_options.as_ref().filter(|bind| !PROPAGATIONS.contains(&bind.propagation.as_str()))
        {
            return Err(ApiError::bad_request(format!("invalid MountPropagation: {:?}", bind.propagation)));
        }
    }
    container.healthcheck.iter().try_for_each(check_health)
}

fn check_health(check: &Healthcheck) -> Result<()> {
    let periods = [
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ];
    for (name, period) in periods {
        require(
            period == 0 || period >= 1_000_000,
            format_args!("ContainerSpec: {name} in HealthConfig cannot be less than 1ms"),
        )?;
    }
    require(check.retries >= 0, "ContainerSpec: Retries in HealthConfig cannot be negative")
}

fn check_update(config: &UpdateConfig) -> Result<()> {
    require(config.delay >= 0, "TaskSpec: update-delay cannot be negative")?;
    require(config.monitor >= 0, "TaskSpec: update-monitor cannot be negative")?;
    require(
        (0.0..=1.0).contains(&config.max_failure_ratio.0),
        "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
    )
}

/// Expands the templates for a sample task.
fn check_expansion(spec: &ServiceSpec) -> Result<()> {
    let id = swarm_api::format_id(0);
    let task = TaskRecord {
        id: id.clone(),
        service_id: id.clone(),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        ..TaskRecord::default()
    };
    let node = NodeDescription { hostname: id, ..NodeDescription::default() };
    let mut container = spec.task_template.container_spec.clone().unwrap_or_default();
    Context::new(&task, Some(&node)).expand_container(&mut container).map_err(ApiError::invalid)
}
