//! A sandbox's network.

use std::path::PathBuf;
use std::sync::Arc;

use engine_grpc::Status;

use crate::state::Sandbox;
use crate::{Cri, Result};

const HOST_ONLY: &str = "only pods on the host's network are supported";

/// Why pods cannot get a network now. From memory.
pub(crate) fn readiness(_: &Cri) -> Result<(), String> {
    Err(HOST_ONLY.into())
}

/// The node's pod range, from kubelet.
pub(crate) async fn set_range(_: &Arc<Cri>, _: String) -> Result<()> {
    Err(Status::failed(HOST_ONLY))
}

/// Makes the sandbox's network namespace, and returns it with its addresses. `None` on the host's network.
pub(crate) async fn attach(_: &Arc<Cri>, sandbox: &Arc<Sandbox>) -> Result<Option<(PathBuf, Vec<String>)>> {
    if sandbox.uses_host_network() { Ok(None) } else { Err(Status::failed(HOST_ONLY)) }
}

/// Frees namespace, addresses and ports, as far as there are any.
pub(crate) async fn detach(_: &Arc<Cri>, _: &Arc<Sandbox>) -> Result<()> {
    Ok(())
}

/// Takes over the network of a sandbox that an earlier engine made.
pub(crate) async fn restore(_: &Arc<Cri>, _: &Sandbox) {}
