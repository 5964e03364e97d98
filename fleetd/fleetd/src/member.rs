//! Keeps the machine registered. All of the machine's keys share one lease, which is granted again whenever it is lost.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use fleet_registry::{MachineRecord, Registry, RegistryError};
use kv_client::LeaseKeeper;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::slowness::{Loss, Losses};

/// The current lease, or `None` while the store does not answer.
pub type LeaseView = watch::Receiver<Option<Arc<LeaseKeeper>>>;

const RETRIES: Backoff = Backoff::from_millis(500, 1500);
/// How often a removed machine checks whether it was readmitted.
const REMOVED_PAUSE: Duration = Duration::from_secs(10);
/// How often to check whether a conflicting registration of this machine's id has expired. Such a registration usually
/// comes from the machine's previous boot.
const TWIN_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the machine registered until it is cancelled. Losing the lease does not stop any unit.
pub async fn keep(
    registry: Registry,
    id: String,
    record: watch::Receiver<MachineRecord>,
    ttl: Duration,
    lease_out: watch::Sender<Option<Arc<LeaseKeeper>>>,
) {
    keep_and_report(&registry, &id, record, ttl, &lease_out, &watch::Sender::default()).await;
}

/// Keeps the machine registered like [`keep`], and sets `is_slow` when `ttl` proves too short for the cluster.
pub(crate) async fn keep_and_report(
    registry: &Registry,
    id: &str,
    mut record: watch::Receiver<MachineRecord>,
    ttl: Duration,
    lease_out: &watch::Sender<Option<Arc<LeaseKeeper>>>,
    is_slow: &watch::Sender<bool>,
) {
    let mut losses = Losses::default();
    let mut retries = RETRIES;
    loop {
        let lease = match registry.machine_lease(ttl).await {
            Ok(lease) => Arc::new(lease),
            Err(error) => {
                tracing::warn!(machine = %id, error = &error as &dyn std::error::Error, "machine could not register");
                lease_out.send_if_modified(|known| known.take_if(|it| it.is_lost()).is_some());
                tokio::time::sleep(retries.pause()).await;
                continue;
            }
        };
        let granted = Instant::now();
        let pause = hold(registry, id, &mut record, &lease, lease_out).await;
        let was_registered = lease_out.borrow().as_ref().is_some_and(|known| known.id() == lease.id());
        let age = granted.elapsed();
        let is_late = !was_registered && age >= ttl / 2;
        if (was_registered || is_late)
            && losses.add(if is_late { Loss::Unregistered } else { Loss::Expired(age) })
        {
            is_slow.send_replace(true);
        }
        if lease_out.send_if_modified(|known| known.take().is_some()) {
            retries.reset();
        }
        tokio::time::sleep(pause.unwrap_or_else(|| retries.pause())).await;
    }
}

/// Keeps the record registered under one lease. When the registration ends, returns how long to wait before the next
/// attempt, unless the usual backoff applies.
async fn hold(
    registry: &Registry,
    id: &str,
    record: &mut watch::Receiver<MachineRecord>,
    lease: &Arc<LeaseKeeper>,
    lease_out: &watch::Sender<Option<Arc<LeaseKeeper>>>,
) -> Option<Duration> {
    loop {
        let resumed = registry.client().resumed();
        let current = record.borrow_and_update().clone();
        let is_new = lease_out.borrow().as_ref().is_none_or(|known| known.id() != lease.id());
        let register = async {
            if is_new {
                registry.inherit_states(id, &current, lease).await?;
            }
            registry.register_machine(id, &current, lease).await
        };
        if let Err(error) = register.await {
            tracing::warn!(machine = %id, error = &error as &dyn std::error::Error, "machine could not register");
            return match error {
                RegistryError::Removed => Some(REMOVED_PAUSE),
                RegistryError::Twin | RegistryError::Restarted => Some(TWIN_PAUSE),
                _ => None,
            };
        }
        if is_new {
            tracing::info!(machine = %id, lease = lease.id(), "machine registered");
            lease_out.send_replace(Some(Arc::clone(lease)));
        }
        tokio::select! {
            error = lease.lost() => {
                tracing::warn!(machine = %id, %error, "machine lost its lease; its units keep running");
                return None;
            }
            changed = record.changed() => if changed.is_err() { return None },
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
    let mut retries = RETRIES;
    while resumed.changed().await.is_ok() {
        match registry.is_registered(id, record, lease).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(_) => {
                tokio::time::sleep(retries.pause()).await;
                resumed.mark_changed();
            }
        }
    }
}
