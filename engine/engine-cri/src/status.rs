//! Reports the runtime's version and status, and receives the pod address range from kubelet.

use std::sync::Arc;

use crate::proto::{self, RuntimeCondition};
use crate::{Cri, Result, network};

/// The runtime's name, which is the URL scheme of container IDs in a pod's status.
const NAME: &str = "engined";

pub(crate) async fn version(_: &Arc<Cri>, (): ()) -> Result<proto::VersionResponse> {
    Ok(proto::VersionResponse {
        version: "0.1.0".into(),
        runtime_name: NAME.into(),
        runtime_version: env!("CARGO_PKG_VERSION").into(),
        runtime_api_version: "v1".into(),
    })
}

pub(crate) async fn status(cri: &Arc<Cri>, (): ()) -> Result<proto::StatusResponse> {
    let ready = |name: &str| RuntimeCondition { r#type: name.into(), status: true, ..Default::default() };
    let network = match network::check(cri).await {
        Ok(()) => ready("NetworkReady"),
        Err(error) => RuntimeCondition {
            status: false,
            reason: "NetworkPluginNotReady".into(),
            message: error.message,
            ..ready("NetworkReady")
        },
    };
    let features = proto::RuntimeHandlerFeatures { recursive_read_only_mounts: true, user_namespaces: false };
    Ok(proto::StatusResponse {
        status: Some(proto::RuntimeStatus { conditions: vec![ready("RuntimeReady"), network] }),
        runtime_handlers: vec![proto::RuntimeHandler { name: String::new(), features: Some(features) }],
        features: Some(proto::RuntimeFeatures { supplemental_groups_policy: true }),
    })
}

pub(crate) async fn runtime_config(_: &Arc<Cri>, (): ()) -> Result<proto::RuntimeConfigResponse> {
    let linux = proto::LinuxRuntimeConfiguration { cgroup_driver: proto::CgroupDriver::Cgroupfs.into() };
    Ok(proto::RuntimeConfigResponse { linux: Some(linux) })
}

pub(crate) async fn update_runtime_config(
    cri: &Arc<Cri>,
    request: proto::UpdateRuntimeConfigRequest,
) -> Result<()> {
    let range = request.runtime_config.and_then(|config| config.network_config).unwrap_or_default().text;
    if range.is_empty() { Ok(()) } else { network::set_range(cri, range).await }
}
