//! Notices when this machine cannot run work because its disk has failed or its unit manager is gone.
//!
//! The machine then gives up its registration, and counts as lost until the fault ends. The fault is signalled this way
//! because schedulers of every release know how to handle a lost machine. As soon as it can, the agent stops the units
//! that have moved elsewhere.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use fleet_agent::{ManagerError, UnitManager as _};
use fleet_api::health::Problem;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::units::Units;

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long the unit manager may be absent. systemd is briefly unavailable while it re-executes itself.
const MANAGER_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Faults {
    pub(crate) disk: Option<Problem>,
    pub(crate) manager: Option<Problem>,
}

impl Faults {
    pub(crate) fn prevent_units(&self) -> bool {
        self.disk.is_some() || self.manager.is_some()
    }

    pub(crate) fn prevent_tasks(&self) -> bool {
        self.disk.is_some()
    }
}

/// Checks the disk and the unit manager periodically, and publishes any faults in `faults`. Runs until it is cancelled.
/// The disk is checked through `directories`, which are the directories that the machine's workloads need.
pub(crate) async fn watch(faults: watch::Sender<Faults>, directories: Vec<PathBuf>, mut units: Units) {
    // The host of a swarm's node may have no unit manager at all.
    let mut has_manager = false;
    let mut gone_since = None;
    loop {
        let mut found = Faults { disk: failed_disk(&directories), manager: None };
        match units.instance().await {
            Ok(_) => {
                has_manager = true;
                gone_since = None;
            }
            Err(error) if has_manager && is_gone(&error) => gone_since = gone_since.or(Some(Instant::now())),
            Err(_) => gone_since = None,
        }
        if gone_since.is_some_and(|since| since.elapsed() >= MANAGER_GRACE) {
            let cause = "the unit manager is gone, so this machine gets no units";
            found.manager = Some(Problem::new("units", cause, "start it again, or restart the machine"));
        }
        if found != *faults.borrow() {
            match found.disk.as_ref().or(found.manager.as_ref()) {
                Some(problem) => tracing::error!(%problem, "machine withdraws from the cluster"),
                None => tracing::info!("machine can run work again"),
            }
            faults.send_replace(found);
        }
        crate::tick::next(if gone_since.is_some() { RETRY_INTERVAL } else { INTERVAL }).await;
    }
}

/// Returns whether the error means that no unit manager is listening. A unit manager that is merely slow or busy does
/// not count as gone, because it still runs its units.
fn is_gone(error: &ManagerError) -> bool {
    let ManagerError::Unreachable { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
}

fn failed_disk(directories: &[PathBuf]) -> Option<Problem> {
    // PID 1 hides a failed state disk behind another filesystem.
    if let Ok(cause) = std::fs::read_to_string(filesystem_errors::FAILURE_FILE) {
        return Some(Problem::new("filesystem", cause.trim_end(), "`dmesg` shows the errors"));
    }
    let damaged = filesystem_errors::damaged();
    let failed = damaged.iter().find(|found| directories.iter().any(|it| found.has_failed_at(it)))?;
    let cause = format!("the disk of {}, so this machine gets no work", failed.describe());
    Some(Problem::new("filesystem", cause, "`dmesg` shows them; restart the machine to check the disk"))
}

/// Runs `work`, except during a fault. `prevents` decides which faults count. When a fault begins, this function
/// cancels `work` and runs `withdraw`. When the fault ends, it starts `work` again.
pub(crate) async fn unless<W: Future<Output = ()>, C: Future<Output = ()>>(
    mut faults: watch::Receiver<Faults>,
    prevents: fn(&Faults) -> bool,
    work: impl Fn() -> W,
    withdraw: impl Fn() -> C,
) {
    while faults.wait_for(|faults| !prevents(faults)).await.is_ok() {
        tokio::select! {
            () = work() => return,
            true = async { faults.wait_for(prevents).await.is_ok() } => {}
        }
        withdraw().await;
    }
}
