//! Reporting readiness: by the log lines that programs which start an etcd wait for, and to
//! systemd by `READY=1`, which units of the type `notify` wait for.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use kv_api::ETCD_CLUSTER_VERSION;
use sd_notify::NotifyState;

use super::Core;

const RETRY_DELAY: Duration = Duration::from_millis(10);
/// A member that cannot write, as on a full disk, still serves reads.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until the cluster has a leader and lists this member's client URLs, and reports that this member is ready.
pub(super) async fn report(core: Arc<Core>) {
    let (started, mut limit) = (Instant::now(), core.config.tuning.experimental_wait_cluster_ready_timeout);
    while core.node.leader().is_none() {
        if limit.take_if(|limit| started.elapsed() >= *limit).is_some() {
            tracing::warn!("timed out waiting for a leader; only serializable reads are served");
            notify_ready();
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let deadline = Instant::now() + PUBLISH_TIMEOUT;
    while !core.is_published() && Instant::now() < deadline {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let (member, cluster) = (format!("{:x}", core.node.id()), format!("{:x}", core.cluster_id));
    tracing::info!(version = ETCD_CLUSTER_VERSION, "enabled capabilities for version");
    tracing::info!(member, cluster, "ready to serve client requests");
    notify_ready();
}

/// Sends `READY=1` to the service manager, if there is one.
pub(crate) fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "could not notify the service manager at $NOTIFY_SOCKET");
    }
}
