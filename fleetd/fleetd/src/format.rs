//! Blocks writes to the store until this release is known to support the store's format.

use std::sync::Arc;

use backoff::Backoff;
use fleet_registry::{FormatError, Registry};
use tokio::sync::watch;

const RETRIES: Backoff = Backoff::from_millis(200, 1000);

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

    /// Follows the store's format, since other machines may be upgraded at any time. Returns once the format is newer
    /// than this release supports.
    pub(crate) async fn until_newer(&self) -> FormatError {
        let mut retries = RETRIES;
        loop {
            match self.follow().await {
                Ok(()) => retries.reset(),
                Err(FormatError::Unknown(error)) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "waiting for the store");
                }
                Err(newer) => {
                    self.open.send_replace(false);
                    return newer;
                }
            }
            tokio::time::sleep(retries.pause()).await;
        }
    }

    /// Checks the format now and after each change, until the watch ends.
    async fn follow(&self) -> Result<(), FormatError> {
        self.check().await?;
        let mut changes = self.registry.watch_format().await?;
        loop {
            self.registry.check_format().await?;
            if changes.next().await.is_err() {
                return Ok(());
            }
        }
    }
}
