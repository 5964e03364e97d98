//! The three containerd API calls that cAdvisor, kubelet's metrics collector, makes.
//!
//! cAdvisor reads cgroups itself, and uses these calls to find the owner of each cgroup. Without these calls, its time
//! series lack pod and container names, and pods lack network metrics. kubed points cAdvisor to the CRI socket.

use std::sync::Arc;

use engine_grpc::{Code, Status};

use crate::proto::{self, ContainerState, Text};
use crate::{Cri, Result};

/// The label that marks a `sandbox`. cAdvisor reads network metrics only for sandboxes.
const KIND: &str = "io.cri-containerd.kind";
/// The status code with which containerd reports a running task. cAdvisor retries its request as long as the status is
/// zero.
const RUNNING: i32 = 2;

pub(crate) async fn version(_: &Arc<Cri>, (): ()) -> Result<Text> {
    Ok(Text { text: env!("CARGO_PKG_VERSION").into() })
}

pub(crate) async fn container(
    cri: &Arc<Cri>,
    Text { text: id }: Text,
) -> Result<proto::ContainerdContainerResponse> {
    let (kind, mut labels, image, created_at) = match cri.container(&id) {
        Ok(it) => ("container", it.config.labels.clone(), it.image_name.clone(), it.created_at),
        Err(_) => {
            let it = cri.sandbox(&id)?;
            ("sandbox", it.config.labels.clone(), "pause".into(), it.created_at)
        }
    };
    labels.insert(KIND.into(), kind.into());
    // The spec is left empty. cAdvisor reads only the environment from it, and the environment may contain Secrets.
    let spec = proto::AnyValue {
        type_url: "types.containerd.io/opencontainers/runtime-spec/1/Spec".into(),
        value: br#"{"process":{}}"#.to_vec(),
    };
    let created_at =
        proto::Timestamp { seconds: created_at / 1_000_000_000, nanos: (created_at % 1_000_000_000) as i32 };
    let container =
        proto::ContainerdContainer { id, labels, image, spec: Some(spec), created_at: Some(created_at) };
    Ok(proto::ContainerdContainerResponse { container: Some(container) })
}

/// Returns a container's task. cAdvisor requests the task as soon as the cgroup appears, so this call waits until the
/// container has started. Otherwise cAdvisor would have to retry.
pub(crate) async fn task(cri: &Arc<Cri>, Text { text: id }: Text) -> Result<proto::ContainerdTaskResponse> {
    let program = match cri.container(&id) {
        Ok(container) => {
            if container.state() == ContainerState::ContainerCreated {
                drop(container.lifecycle.lock().await);
            }
            container.program()
        }
        Err(_) => {
            let sandbox = cri.sandbox(&id)?;
            if sandbox.program().is_none() {
                drop(sandbox.lifecycle.lock().await);
            }
            sandbox.program()
        }
    };
    let program = program.ok_or_else(|| Status::new(Code::NotFound, format!("{id} is not running")))?;
    let process = proto::ContainerdProcess { pid: program.pid().unsigned_abs(), status: RUNNING };
    Ok(proto::ContainerdTaskResponse { process: Some(process) })
}
