//! Converts stored records to the formats that clients and machines read.

use std::collections::BTreeMap;

use swarm_api::mesh::{Frontend, FrontendNetwork, Network};
use swarm_api::{
    Driver, IpamOptions, JobStatus, Labels, NetworkAttachment, Node, NodeState, NodeStatus, PublishMode,
    Service, ServiceSpec, ServiceStatus, Task, TaskNetwork, TaskNetworkSpec, TaskState, Timestamp,
    UpdateState, UpdateStatus, Version, node_id,
};

use crate::addresses::{with_prefix, without_prefix};
use crate::{Mode, NodeRecord, ServiceRecord, Slot, State, TaskRecord, networks_of, volumes};

/// A service without its `ServiceStatus`.
pub fn service(state: &State, service: &ServiceRecord) -> Service {
    let job = JobStatus {
        job_iteration: Version { index: service.generation },
        last_execution: service.updated_at,
    };
    Service {
        id: service.id.clone(),
        version: service.version.clone(),
        created_at: service.created_at,
        updated_at: service.updated_at,
        spec: user_spec(&service.spec),
        previous_spec: service.previous_spec.as_ref().map(user_spec),
        endpoint: service.endpoint.clone(),
        update_status: update_status(state, service),
        service_status: None,
        job_status: service.mode().is_job().then_some(job),
    }
}

fn user_spec(stored: &ServiceSpec) -> ServiceSpec {
    ServiceSpec { labels: volumes::user_labels(stored), ..stored.clone() }
}

/// Returns the status of the current update. An earlier update's status is never returned, since a waiting client would
/// mistake it for the status of the update that it requested.
pub fn update_status(state: &State, service: &ServiceRecord) -> Option<UpdateStatus> {
    match state.progress.get(&service.id) {
        Some(progress) if progress.generation == service.generation => Some(progress.status.clone()),
        _ => service.rollback.is_some().then(|| initial_status(service, service.updated_at)),
    }
}

pub(crate) fn initial_status(service: &ServiceRecord, now: Timestamp) -> UpdateStatus {
    let (state, message) = match &service.rollback {
        Some(reason) => (UpdateState::RollbackStarted, reason.as_str()),
        None => (UpdateState::Updating, "update in progress"),
    };
    UpdateStatus { state, started_at: Some(now), completed_at: None, message: message.to_owned() }
}

/// Returns the task counts of all services, by service id. A task on a node that is down does not count as running.
pub fn service_statuses(state: &State) -> BTreeMap<&str, ServiceStatus> {
    let mut statuses = BTreeMap::new();
    for (id, service) in &state.services {
        let desired_tasks = match service.mode() {
            Mode::Replicated(count) | Mode::ReplicatedJob { concurrent: count, .. } => count,
            Mode::Global | Mode::GlobalJob => 0,
        };
        statuses.insert(id.as_str(), ServiceStatus { desired_tasks, ..ServiceStatus::default() });
    }
    for task in state.tasks.values() {
        let Some(service) = state.services.get(&task.service_id) else { continue };
        let is_job = service.mode().is_job();
        if is_job && task.generation != service.generation {
            continue;
        }
        let counts = statuses.entry(&service.id).or_default();
        let reached = state.status(task).state;
        let is_done = is_job && reached == TaskState::Complete;
        counts.running_tasks += u64::from(reached == TaskState::Running && state.occupies_machine(task));
        counts.completed_tasks += u64::from(is_done);
        counts.desired_tasks +=
            u64::from(matches!(task.slot, Slot::Machine(_)) && task.is_live() && !is_done);
    }
    statuses
}

/// Returns the data that machines need to load-balance a service and resolve its name, or `None` if the service has no
/// network.
pub fn frontend(service: &ServiceRecord) -> Option<Frontend> {
    let mut networks = BTreeMap::<_, FrontendNetwork>::new();
    for attachment in networks_of(&service.spec) {
        networks.entry(attachment.target.clone()).or_default().aliases.clone_from(&attachment.aliases);
    }
    for vip in &service.endpoint.virtual_ips {
        networks.entry(vip.network_id.clone()).or_default().vip = without_prefix(&vip.addr);
    }
    let ports = service
        .endpoint
        .ports
        .iter()
        .filter(|port| port.publish_mode == PublishMode::Ingress)
        .cloned()
        .collect();
    (!networks.is_empty()).then(|| Frontend {
        service_id: service.id.clone(),
        name: service.spec.name.clone(),
        networks,
        ports,
    })
}

/// A task with its latest status.
pub fn task(state: &State, task: &TaskRecord) -> Task {
    let status = state.status(task).clone();
    let attachment = |network: &Network| NetworkAttachment {
        network: task_network(network),
        addresses: task
            .addresses
            .get(&network.id)
            .map(|address| with_prefix(network, *address))
            .into_iter()
            .collect(),
    };
    Task {
        id: task.id.clone(),
        version: task.version.clone(),
        created_at: task.created_at,
        updated_at: status.timestamp.max(task.created_at),
        labels: Labels::new(),
        spec: (*task.spec).clone(),
        service_id: task.service_id.clone(),
        slot: if let Slot::Number(number) = task.slot { number } else { 0 },
        node_id: task.bound_machine().map(node_id).unwrap_or_default(),
        status,
        desired_state: desired_state(state, task),
        networks_attachments: task
            .networks
            .iter()
            .filter_map(|network| state.networks.get(&network.target))
            .map(attachment)
            .collect(),
        generic_resources: task.generic_resources.clone(),
        job_iteration: is_of_job(state, task).then_some(Version { index: task.generation }),
    }
}

/// Returns the desired state to show. Clients expect `complete` for a job's task that is meant to run.
pub fn desired_state(state: &State, task: &TaskRecord) -> TaskState {
    if task.desired == TaskState::Running && is_of_job(state, task) {
        TaskState::Complete
    } else {
        task.desired
    }
}

fn is_of_job(state: &State, task: &TaskRecord) -> bool {
    state.services.get(&task.service_id).is_some_and(|service| service.mode().is_job())
}

fn task_network(network: &Network) -> TaskNetwork {
    let spec = network.spec.clone();
    let driver = |name| Driver { name, options: Labels::new() };
    let ipam_options = Some(IpamOptions { driver: driver(spec.ipam.driver), configs: spec.ipam.config });
    TaskNetwork {
        id: network.id.clone(),
        version: Version { index: 1 },
        created_at: network.created_at,
        updated_at: network.created_at,
        spec: TaskNetworkSpec {
            name: spec.name,
            labels: spec.labels,
            driver_configuration: Some(driver(spec.driver.clone())),
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            ipam_options: ipam_options.clone(),
            scope: spec.scope,
        },
        driver_state: Driver { name: spec.driver, options: spec.options },
        ipam_options,
    }
}

/// A node without its `ManagerStatus`.
pub fn node(state: &State, machine: &str, node: &NodeRecord) -> Node {
    let presence = state.presence(machine);
    let (node_state, message) = match presence {
        None => (NodeState::Unknown, ""),
        Some(_) if state.is_down(machine) => (NodeState::Down, "heartbeat failure"),
        Some(presence) if presence.engine_down => (NodeState::Unknown, "the engine does not answer"),
        Some(_) if state.availability(machine) != node.spec.availability => {
            (NodeState::Ready, "drained through fleet")
        }
        Some(_) => (NodeState::Ready, ""),
    };
    let mut presence = presence.cloned().unwrap_or_default();
    if let Some(cluster) = state.cluster.as_ref()
        && presence.description.tls_info.trust_root.is_empty()
    {
        presence.description.tls_info = cluster.tls_info.clone();
    }
    Node {
        id: node_id(machine),
        version: node.version.clone(),
        created_at: node.created_at,
        updated_at: node.updated_at,
        spec: node.spec.clone(),
        description: presence.description,
        status: NodeStatus { state: node_state, message: message.to_owned(), addr: presence.addr },
        manager_status: None,
    }
}
