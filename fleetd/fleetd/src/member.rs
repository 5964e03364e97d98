//! Keeps the machine registered. All of the machine's keys share one lease, which is granted again whenever it is lost.

use std::sync::Arc;
use std::time::Duration;

use fleet_registry::{MachineRecord, Registry, RegistryError};
use kv_client::LeaseKeeper;
use tokio::sync::watch;

/// The current lease, or `None` while the store does not answer.
pub type LeaseView = watch::Receiver<Option<Arc<LeaseKeeper>>>;

const PAUSE: Duration = Duration::from_millis(500);
/// How often a removed machine checks whether it was readmitted.
const REMOVED_PAUSE: Duration = Duration::from_secs(10);
/// How often to check whether a conflicting registration of this machine's id has expired. Such a registration usually
/// comes from the machine's previous boot.
const TWIN_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the machine registered until it is cancelled. Losing the lease does not stop any unit.
pub async fn keep(
    registry: Registry,
    id: String,
    mut record: watch::Receiver<MachineRecord>,
    ttl: Duration,
    lease_out: watch::Sender<Option<Arc<LeaseKeeper>>>,
) {
    loop {
        let lease = match registry.machine_lease(ttl).await {
            Ok(lease) => Arc::new(lease),
            Err(error) => {
                tracing::warn!(machine = %id, error = &error as &dyn std::error::Error, "machine could not register");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let pause = hold(&registry, &id, &mut record, &lease, &lease_out).await;
        lease_out.send_replace(None);
        tokio::time::sleep(pause).await;
    }
}

/// Keeps the record registered under one lease. When the registration ends, returns how long to wait before the next
/// attempt.
async fn hold(
    registry: &Registry,
    id: &str,
    record: &mut watch::Receiver<MachineRecord>,
    lease: &Arc<LeaseKeeper>,
    lease_out: &watch::Sender<Option<Arc<LeaseKeeper>>>,
) -> Duration {
    loop {
        let resumed = registry.client().resumed();
        let current = record.borrow_and_update().clone();
        if let Err(error) = registry.register_machine(id, &current, lease).await {
            tracing::warn!(machine = %id, error = &error as &dyn std::error::Error, "machine could not register");
            return match error {
                RegistryError::Removed => REMOVED_PAUSE,
                RegistryError::Twin | RegistryError::Restarted => TWIN_PAUSE,
                _ => PAUSE,
            };
        }
        if lease_out.borrow().is_none() {
            tracing::info!(machine = %id, lease = lease.id(), "machine registered");
            lease_out.send_replace(Some(Arc::clone(lease)));
        }
        tokio::select! {
            error = lease.lost() => {
                tracing::warn!(machine = %id, %error, "machine lost its lease; its units keep running");
                return PAUSE;
            }
            changed = record.changed() => if changed.is_err() { return PAUSE },
            () = until_reverted(registry, id, &current, lease, resumed) => {}
        }
    }
}

/// Waits until a restore of the store has invalidated this machine's registration. That is the case if the machine's
/// record is missing, or is attached to an old lease that will expire.
async fn until_reverted(
    registry: &Registry,
    id: &str,
    record: &MachineRecord,
    lease: &LeaseKeeper,
    mut resumed: watch::Receiver<()>,
) {
    while resumed.changed().await.is_ok() {
        match registry.is_registered(id, record, lease).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(_) => {
                tokio::time::sleep(PAUSE).await;
                resumed.mark_changed();
            }
        }
    }
}
