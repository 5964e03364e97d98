//! Stops the first member of a grown cluster if it has lost its data. Its flags may list no peer that it could query,
//! so it relies on the other members' calls, which [`kv_member::peer::LoneStart`] detects.
//!
//! A member that starts from a snapshot or by `--force-new-cluster` has left its former peers on purpose, and is not
//! stopped.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use kv_bootstrap::{BootstrapError, Identity};
use kv_config::Config;
use kv_member::metrics::Peers;
use tokio::sync::watch;

use super::{ServerError, StopReason};

/// The file that keeps a stopped member from serving again when its service manager restarts it.
const MARKER: &str = "superseded";

/// Returns whether a member with an empty log is about to bootstrap an empty cluster of one. Certificate rules mark a
/// store whose members fleetd manages, and there a former member must not stop a new cluster at the same address.
pub(super) fn starts_alone(config: &Config, identity: &Identity) -> bool {
    let is_deliberate = config.initial_snapshot.is_some() || config.force_new_cluster;
    identity.initial_members.len() == 1 && !is_deliberate && config.cert_rules.is_empty()
}

/// Refuses a member that was stopped before, unless the user forces a new cluster.
pub(super) fn check_marker(config: &Config, member_dir: &Path, id: u64) -> Result<(), ServerError> {
    let path = member_dir.join(MARKER);
    if !path.exists() {
        return Ok(());
    }
    if !config.force_new_cluster {
        return Err(error(config, id).into());
    }
    fs::remove_file(&path).map_err(|source| ServerError::DataDir { path, source })
}

/// Listens for one election timeout before the member accepts writes. Running members call it within that time.
///
/// The wait is skipped on loopback, where it is unlikely to help.
pub(super) async fn listen(config: &Config, peers: &Peers, id: u64) -> Result<(), BootstrapError> {
    if config.listen_peer.iter().all(|url| is_local(url)) {
        return Ok(());
    }
    match tokio::time::timeout(config.election, peers.lone_start.called_by_former_peer()).await {
        Ok(()) => Err(error(config, id)),
        Err(_) => Ok(()),
    }
}

/// Stops the running member with `error` once a former peer calls it.
pub(super) async fn stop_if_called(
    peers: Arc<Peers>,
    member_dir: PathBuf,
    error: BootstrapError,
    stop: watch::Sender<Option<StopReason>>,
) {
    peers.lone_start.called_by_former_peer().await;
    if let Err(error) = kv_bootstrap::write(&member_dir.join(MARKER), b"") {
        tracing::warn!(%error, "could not mark the data directory; do not start this member with it again");
    }
    stop.send_replace(Some(StopReason::Failed(error.to_string())));
}

pub(super) fn error(config: &Config, id: u64) -> BootstrapError {
    BootstrapError::Bootstrapped { id, urls: config.advertise_peer.join(",") }
}

fn is_local(url: &str) -> bool {
    url.starts_with("unix") || ["://localhost:", "://127.", "://[::1]:"].iter().any(|host| url.contains(host))
}
