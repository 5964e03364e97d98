//! Blocks writes to the store until this release is known to support the store's format.

use std::sync::Arc;
use std::time::Duration;

use fleet_registry::{FormatError, Registry};
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often the format is checked again, since other machines may be upgraded at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Remembers the outcome of the last check. Clones share it.
#[derive(Clone)]
pub(crate) struct FormatGate {
    registry: Registry,
    open: Arc<watch::Sender<bool>>,
}

impl FormatGate {
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry, open: Arc::default() }
    }

    /// Checks the store's format, unless it is already known to be supported.
    pub(crate) async fn check(&self) -> Result<(), FormatError> {
        if !*self.open.borrow() {
            self.registry.check_format().await?;
            self.open.send_replace(true);
        }
        Ok(())
    }

    /// Runs a task once the store's format is known to be supported. Cancels the task if the format becomes
    /// unsupported.
    pub(crate) async fn guard(self, task: impl Future<Output = ()>) {
        let mut open = self.open.subscribe();
        let _ = open.wait_for(|open| *open).await;
        tokio::select! {
            () = task => {}
            _ = open.wait_for(|open| !open) => {}
        }
    }

    /// Checks the store's format repeatedly, and returns once it is newer than this release supports.
    pub(crate) async fn until_newer(&self) -> FormatError {
        loop {
            match self.registry.check_format().await {
                Ok(()) => {
                    self.open.send_replace(true);
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                Err(FormatError::Unknown(error)) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "waiting for the store");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(newer) => {
                    self.open.send_replace(false);
                    return newer;
                }
            }
        }
    }
}
