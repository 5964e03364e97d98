//! The list and status calls for sandboxes and containers. They make up nine in ten CRI calls. They read no files and
//! never wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_runtime::Container as Program;

use crate::proto::{self, StateValue, Text};
use crate::state::has_labels;
use crate::{Cri, Result, translate};

pub(crate) async fn sandboxes(
    cri: &Arc<Cri>,
    request: proto::ListPodSandboxRequest,
) -> Result<proto::ListPodSandboxResponse> {
    let filter = request.filter.unwrap_or_default();
    let mut items = Vec::new();
    for sandbox in cri.sandboxes() {
        // Read `is_listed` before the state, because a starting sandbox gets its program before it is marked as listed.
        let is_listed = sandbox.live().is_listed;
        let state = sandbox.state().into();
        let config = &sandbox.config;
        if is_listed
            && sandbox.id.starts_with(&filter.id)
            && has_state(state, filter.state)
            && has_labels(&config.labels, &filter.label_selector)
        {
            items.push(proto::PodSandbox {
                id: sandbox.id.clone(),
                metadata: config.metadata.clone(),
                state,
                created_at: sandbox.created_at,
                labels: config.labels.clone(),
                annotations: config.annotations.clone(),
            });
        }
    }
    Ok(proto::ListPodSandboxResponse { items })
}

pub(crate) async fn containers(
    cri: &Arc<Cri>,
    request: proto::ListContainersRequest,
) -> Result<proto::ListContainersResponse> {
    let filter = request.filter.unwrap_or_default();
    let mut containers = Vec::new();
    for container in cri.containers() {
        let state = container.state().into();
        let config = &container.config;
        if container.id.starts_with(&filter.id)
            && container.sandbox_id.starts_with(&filter.pod_sandbox_id)
            && has_state(state, filter.state)
            && has_labels(&config.labels, &filter.label_selector)
        {
            containers.push(proto::Container {
                id: container.id.clone(),
                pod_sandbox_id: container.sandbox_id.clone(),
                metadata: config.metadata.clone(),
                image: config.image.clone(),
                // kubelet's garbage collection compares both `image_ref` and `image_id` with image IDs.
                image_ref: container.image_id.clone(),
                image_id: container.image_id.clone(),
                state,
                created_at: container.created_at,
                labels: config.labels.clone(),
                annotations: config.annotations.clone(),
            });
        }
    }
    Ok(proto::ListContainersResponse { containers })
}

pub(crate) async fn sandbox_status(
    cri: &Arc<Cri>,
    request: proto::StatusRequest,
) -> Result<proto::PodSandboxStatusResponse> {
    let sandbox = cri.sandbox(&request.id)?;
    let config = &sandbox.config;
    // The address of a dead sandbox may be another pod's by now.
    let addresses = sandbox.program().map(|_| sandbox.live().addresses.clone());
    let mut addresses = addresses.into_iter().flatten();
    let network = proto::PodSandboxNetworkStatus {
        ip: addresses.next().unwrap_or_default(),
        additional_ips: addresses.map(|text| Text { text }).collect(),
    };
    let namespaces = proto::Namespace { options: Some(translate::sandbox::options(config)) };
    let status = proto::PodSandboxStatus {
        id: sandbox.id.clone(),
        metadata: config.metadata.clone(),
        state: sandbox.state().into(),
        created_at: sandbox.created_at,
        network: Some(network),
        linux: Some(proto::LinuxPodSandboxStatus { namespaces: Some(namespaces) }),
        labels: config.labels.clone(),
        annotations: config.annotations.clone(),
    };
    Ok(proto::PodSandboxStatusResponse {
        status: Some(status),
        info: info(request.verbose, sandbox.program()),
    })
}

pub(crate) async fn container_status(
    cri: &Arc<Cri>,
    request: proto::StatusRequest,
) -> Result<proto::ContainerStatusResponse> {
    let container = cri.container(&request.id)?;
    let config = &container.config;
    let live = container.live();
    let ending = live.ending.clone().unwrap_or_default();
    let image =
        proto::ImageSpec { image: container.image_name.clone(), ..config.image.clone().unwrap_or_default() };
    let status = proto::ContainerStatus {
        id: container.id.clone(),
        metadata: config.metadata.clone(),
        state: live.state().into(),
        created_at: container.created_at,
        started_at: live.started_at,
        finished_at: ending.finished_at,
        exit_code: ending.exit_code,
        reason: ending.reason,
        message: ending.message,
        image: Some(image),
        image_ref: container.image_ref.clone(),
        image_id: container.image_id.clone(),
        labels: config.labels.clone(),
        annotations: config.annotations.clone(),
        mounts: config.mounts.clone(),
        log_path: container.log_path.clone(),
        resources: Some(proto::ContainerResources { linux: Some(live.resources.clone()) }),
        user: Some(proto::ContainerUser { linux: Some(container.user.clone()) }),
        stop_signal: translate::process::signal_position(container.stop_signal),
    };
    Ok(proto::ContainerStatusResponse {
        status: Some(status),
        info: info(request.verbose, live.program.clone()),
    })
}

/// Whether a state passes a filter. A filter message without a value selects state 0, since 0 is protobuf's default.
fn has_state(state: i32, filter: Option<StateValue>) -> bool {
    filter.is_none_or(|filter| filter.state == state)
}

/// Returns the verbose status for `crictl inspect`, whose users look for `.info.pid`.
fn info(verbose: bool, program: Option<Program>) -> BTreeMap<String, String> {
    let pid = program.map_or(0, |program| program.pid());
    verbose.then(|| ("info".to_owned(), format!("{{\"pid\":{pid}}}"))).into_iter().collect()
}
