//! The table of CRI calls. Each takes one message and, except for the streamed lists, returns one message. Unknown
//! calls return `Unimplemented`, which clients tolerate.

use std::sync::Arc;

use bytes::Bytes;
use engine_grpc::{Call, Code, Status};
use prost::Message;

use crate::{Cri, Result, cadvisor, containers, images, listing, proto, sandboxes, stats, status, streaming};

/// The name prefixes of calls that make changes. These calls run to completion even if the client cancels them, so that
/// no change is left half done.
const CHANGES: [&str; 5] = ["Run", "Create", "Start", "Stop", "Remove"];

pub(crate) async fn answer(cri: Arc<Cri>, call: Call) -> Result<()> {
    let Call { method, mut receiver, sender, .. } = call;
    let request = receiver.next_encoded().await?.ok_or_else(Status::disconnected)?;
    // Read the request to its end, or HTTP/2 would reset the stream.
    receiver.end().await?;
    let name = method.rsplit('/').next().unwrap_or_default();
    let is_change = CHANGES.iter().any(|verb| name.starts_with(verb));
    let work = Box::pin(async move {
        let began = std::time::Instant::now();
        let response = route(&cri, &method, request).await;
        let error = response.as_ref().err().map(|status| &status.message);
        tracing::debug!(method, error, micros = began.elapsed().as_micros(), "CRI call");
        response
    });
    let response = if is_change { tokio::spawn(work).await?? } else { work.await? };
    sender.send_frames(response).await
}

macro_rules! methods {
    ($($path:literal => $handler:path,)*) => {
        async fn route(cri: &Arc<Cri>, method: &str, request: Bytes) -> Result<Vec<u8>> {
            let mut response = Vec::new();
            match method {
                $($path => {
                    let request = Message::decode(request)?;
                    // Box each handler's future, so that a frequent status call does not allocate as much as the
                    // largest handler needs.
                    engine_grpc::frame(&Box::pin($handler(cri, request)).await?, &mut response);
                })*
                _ => stream_list(cri, method, request, &mut response).await?,
            }
            Ok(response)
        }
    };
}

/// Serves a list call with one message per item. Newer clients use these calls to avoid the message size limit.
async fn stream_list(cri: &Arc<Cri>, method: &str, request: Bytes, response: &mut Vec<u8>) -> Result<()> {
    match method {
        "/runtime.v1.RuntimeService/StreamPodSandboxes" => {
            for item in listing::sandboxes(cri, Message::decode(request)?).await?.items {
                engine_grpc::frame(&proto::ListPodSandboxResponse { items: vec![item] }, response);
            }
        }
        "/runtime.v1.RuntimeService/StreamContainers" => {
            for item in listing::containers(cri, Message::decode(request)?).await?.containers {
                engine_grpc::frame(&proto::ListContainersResponse { containers: vec![item] }, response);
            }
        }
        _ => return Err(Status::new(Code::Unimplemented, format!("{method} is not implemented"))),
    }
    Ok(())
}

methods! {
    "/runtime.v1.RuntimeService/ListPodSandbox" => listing::sandboxes,
    "/runtime.v1.RuntimeService/ListContainers" => listing::containers,
    "/runtime.v1.RuntimeService/PodSandboxStatus" => listing::sandbox_status,
    "/runtime.v1.RuntimeService/ContainerStatus" => listing::container_status,
    "/runtime.v1.RuntimeService/Version" => status::version,
    "/runtime.v1.RuntimeService/Status" => status::status,
    "/runtime.v1.RuntimeService/RuntimeConfig" => status::runtime_config,
    "/runtime.v1.RuntimeService/UpdateRuntimeConfig" => status::update_runtime_config,
    "/runtime.v1.RuntimeService/RunPodSandbox" => sandboxes::run,
    "/runtime.v1.RuntimeService/StopPodSandbox" => sandboxes::stop,
    "/runtime.v1.RuntimeService/RemovePodSandbox" => sandboxes::remove,
    "/runtime.v1.RuntimeService/CreateContainer" => containers::create,
    "/runtime.v1.RuntimeService/StartContainer" => containers::start,
    "/runtime.v1.RuntimeService/StopContainer" => containers::stop,
    "/runtime.v1.RuntimeService/RemoveContainer" => containers::remove,
    "/runtime.v1.RuntimeService/UpdateContainerResources" => containers::update_resources,
    "/runtime.v1.RuntimeService/ReopenContainerLog" => containers::reopen_log,
    "/runtime.v1.RuntimeService/ExecSync" => streaming::exec_sync,
    "/runtime.v1.RuntimeService/Exec" => streaming::exec,
    "/runtime.v1.RuntimeService/Attach" => streaming::attach,
    "/runtime.v1.RuntimeService/PortForward" => streaming::port_forward,
    "/runtime.v1.RuntimeService/ContainerStats" => stats::container,
    "/runtime.v1.RuntimeService/ListContainerStats" => stats::containers,
    "/runtime.v1.RuntimeService/PodSandboxStats" => stats::sandbox,
    "/runtime.v1.RuntimeService/ListPodSandboxStats" => stats::sandboxes,
    "/runtime.v1.ImageService/ListImages" => images::list,
    "/runtime.v1.ImageService/ImageStatus" => images::status,
    "/runtime.v1.ImageService/PullImage" => images::pull,
    "/runtime.v1.ImageService/RemoveImage" => images::remove,
    "/runtime.v1.ImageService/ImageFsInfo" => images::filesystem,
    "/containerd.services.version.v1.Version/Version" => cadvisor::version,
    "/containerd.services.containers.v1.Containers/Get" => cadvisor::container,
    "/containerd.services.tasks.v1.Tasks/Get" => cadvisor::task,
}
