//! The three calls of containerd's API that cAdvisor makes, the metrics collector inside kubelet.
//!
//! cAdvisor reads cgroups itself, and asks whose they are. Without the answers its series have no names of pods or
//! containers, and pods have no network figures. kubelet's `--containerd` flag points it to the CRI socket.

use std::sync::Arc;

use engine_grpc::{Code, Status};

use crate::proto::{self, ContainerState, Text};
use crate::{Cri, Result};

/// cAdvisor reads network figures only of those that this label calls a `sandbox`.
const KIND: &str = "io.cri-containerd.kind";
/// containerd's state of a task. cAdvisor retries while it is the zero value.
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
    // Only the environment is read from it, which holds Secrets and so stays out.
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

/// cAdvisor asks as soon as a cgroup appears. So this waits for the start, after which cAdvisor need not try again.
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
