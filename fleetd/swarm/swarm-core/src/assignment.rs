//! Converts a task to the assignment that its machine reads.

use std::collections::BTreeMap;

use swarm_api::agent::{Assignment, File, Interface};
use swarm_api::{ContainerSpec, NetworkAttachmentConfig, TaskState, node_id};

use crate::admit::files::{Reference, references};
use crate::template::Context;
use crate::{State, TaskRecord, defaults, registry_auth};

/// The assignment of a task that has a machine.
pub(crate) fn of(state: &State, task: &TaskRecord) -> Assignment {
    let service = if task.is_live() { state.services.get(&task.service_id) } else { None };
    let default_log_driver = || state.cluster.as_ref()?.spec.task_defaults.log_driver.clone();
    let interface = |network: &NetworkAttachmentConfig| Interface {
        network_id: network.target.clone(),
        address: task.addresses.get(&network.target).copied(),
        aliases: network.aliases.clone(),
        driver_options: network.driver_opts.clone(),
    };
    // The templates expanded successfully when the task was placed. If expansion fails now, the task's container exists
    // already.
    let container = container(state, task).unwrap_or_else(|_| unexpanded(task));
    Assignment {
        task_id: task.id.clone(),
        service_id: task.service_id.clone(),
        name: task.name(),
        desired: task.desired.min(TaskState::Shutdown),
        container,
        resources: task.spec.resources.clone().unwrap_or_default(),
        log_driver: task.spec.log_driver.clone().or_else(default_log_driver),
        registry_auth: service.map_or("", |service| registry_auth::for_task(service, &task.spec)).to_owned(),
        networks: task.networks.iter().map(interface).collect(),
        host_ports: task.host_ports.clone(),
        files: references(&task.spec).filter_map(file).collect(),
    }
}

/// The task's container, or why its templates do not expand.
pub(crate) fn container(state: &State, task: &TaskRecord) -> Result<ContainerSpec, String> {
    let mut container = unexpanded(task);
    Context::of(state, task).expand_container(&mut container)?;
    Ok(container)
}

fn unexpanded(task: &TaskRecord) -> ContainerSpec {
    let mut container = task.spec.container_spec.clone().unwrap_or_default();
    container.stop_grace_period.get_or_insert(defaults::STOP_GRACE_PERIOD);
    crate::volumes::replicated::use_devices(&mut container);
    container.env.extend(resource_variables(task));
    let labels = [
        ("task", String::new()),
        ("task.id", task.id.clone()),
        ("task.name", task.name()),
        ("node.id", node_id(task.machine.as_deref().unwrap_or_default())),
        ("service.id", task.service_id.clone()),
        ("service.name", task.service_name.clone()),
    ];
    container.labels.extend(labels.map(|(key, value)| (format!("com.docker.swarm.{key}"), value)));
    container
}

/// Returns one environment variable for each kind of generic resource that the task has, such as
/// `DOCKER_RESOURCE_GPU=a,b`.
fn resource_variables(task: &TaskRecord) -> impl Iterator<Item = String> {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for resource in &task.generic_resources {
        let named = resource.named_resource_spec.iter().map(|item| (&item.kind, item.value.clone()));
        let counted = resource.discrete_resource_spec.iter().map(|item| (&item.kind, item.value.to_string()));
        named.chain(counted).for_each(|(kind, value)| kinds.entry(kind).or_default().push(value));
    }
    kinds
        .into_iter()
        .map(|(kind, values)| format!("DOCKER_RESOURCE_{}={}", kind.to_uppercase(), values.join(",")))
}

fn file(reference: Reference<'_>) -> Option<File> {
    let target = reference.file?;
    Some(File {
        id: reference.id.to_owned(),
        target: reference.path()?,
        uid: target.uid.parse().unwrap_or(0),
        gid: target.gid.parse().unwrap_or(0),
        mode: target.mode,
    })
}
