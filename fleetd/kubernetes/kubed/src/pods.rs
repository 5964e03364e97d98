//! Cleans up after a kubelet that has stopped for good: removes its pods, their mounts and network, and its directory.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use kube_core::service::CRI_SOCKET;
use kv_client::connect::Channel;
use nix::mount::{MntFlags, umount2};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;

use crate::files;

const KUBELET: &str = "/var/lib/kubelet";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A CRI message that identifies a sandbox. It also serves as the request to stop or remove a sandbox and, when empty,
/// as the request to list all sandboxes.
#[derive(Clone, PartialEq, prost::Message)]
struct Sandbox {
    #[prost(string, tag = "1")]
    id: String,
}

/// The response to a list request. It also serves for stop and remove requests, whose responses are empty.
#[derive(Clone, PartialEq, prost::Message)]
struct Sandboxes {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Sandbox>,
}

/// Removes the pods and their network. The network is removed even if pods remain, since its rules would keep diverting
/// the ports of Services.
pub(crate) async fn remove() -> Result<()> {
    let pods = remove_pods().await;
    let network =
        kube_network::remove(std::path::Path::new(CRI_SOCKET).parent().expect("it is in the exec root"));
    pods.and(network.map_err(Into::into))
}

async fn remove_pods() -> Result<()> {
    // kv's client is used here only to open a gRPC channel to the engine.
    let channel = kv_client::Client::new(kv_client::Config::new([format!("unix://{CRI_SOCKET}")]))?.channel();
    let mut engine = Grpc::new(channel);
    for sandbox in call(&mut engine, "ListPodSandbox", Sandbox::default()).await?.items {
        call(&mut engine, "StopPodSandbox", sandbox.clone()).await?;
        call(&mut engine, "RemovePodSandbox", sandbox).await?;
    }
    // The directory goes only once nothing is mounted in it: a mount may lead to a volume's data.
    for point in mount_points()? {
        let _ = umount2(point.as_str(), MntFlags::MNT_DETACH);
    }
    if let Some(point) = mount_points()?.first() {
        bail!("could not unmount {point}");
    }
    for entry in std::fs::read_dir(KUBELET).into_iter().flatten().flatten() {
        files::remove(&entry.path().to_string_lossy())?;
    }
    Ok(())
}

/// Returns the mount points in kubelet's directory, the latest first.
fn mount_points() -> Result<Vec<String>> {
    let Ok(directory) = std::fs::canonicalize(KUBELET) else { return Ok(Vec::new()) };
    let mounts = std::fs::read_to_string("/proc/self/mounts")?;
    let inside = format!("{}/", directory.display());
    let points = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
    Ok(points.filter(|point| point.starts_with(&inside)).map(str::to_owned).collect())
}

async fn call(engine: &mut Grpc<Channel>, method: &str, sandbox: Sandbox) -> Result<Sandboxes> {
    let path = PathAndQuery::try_from(format!("/runtime.v1.RuntimeService/{method}"))?;
    let call = async {
        engine.ready().await?;
        let codec = tonic_prost::ProstCodec::<Sandbox, Sandboxes>::default();
        anyhow::Ok(engine.unary(tonic::Request::new(sandbox), path, codec).await?.into_inner())
    };
    let answer =
        tokio::time::timeout(TIMEOUT, call).await.context("it does not answer").and_then(|answer| answer);
    answer.with_context(|| format!("pods are left: {method} failed in the engine; run `kubed remove` again"))
}
