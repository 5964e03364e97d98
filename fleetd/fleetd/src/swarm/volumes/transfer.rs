//! Performs one step of a transfer on the receiving machine: fills the staging directory, syncs it, and reports.
//!
//! Once the last step is reported as done, the agent may install the directory at any moment, so nothing may write to
//! it any more. That must also hold after a restart. A step therefore begins by storing a report that is not done, and
//! the store refuses that report if the step already has its result.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use error_causes::with_causes;
use swarm_agent::EngineError;
use swarm_api::volumes::{BackupSource, Phase, Transfer, TransferReport, Volume};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};
use volume_copy::{CopyError, Mirror, Progress, Summary};

use super::Node;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(250);
const LONGEST_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long failures in the phase `finishing` are not reported. A report makes the leader start the service again.
const QUIET_RETRIES: Duration = Duration::from_secs(5);
/// After a pass that took less than this, so little has changed that the volume's users can be stopped.
const SHORT_PASS: Duration = Duration::from_millis(500);
const MOST_PASSES: usize = 8;
/// How often a finished copy is brought up to date while it waits for the transfer's other volumes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The right to write to a staging directory, with what earlier passes have copied there. A writer holds the lock until
/// it has stopped, which can be later than the end of its step.
pub(super) type Staging = Arc<Mutex<Option<Mirror>>>;

/// Why an attempt failed.
pub(super) struct AttemptError {
    pub(super) message: String,
    pub(super) is_hopeless: bool,
}

/// One step of a transfer to this machine. Dropping it stops the writing.
pub(super) struct Step {
    pub(super) node: Arc<Node>,
    pub(super) volume: Volume,
    pub(super) transfer: Transfer,
    pub(super) staging: Staging,
    pub(super) progress: Progress,
    /// The last failure, and the number of bytes that were copied before it.
    failure: watch::Sender<(String, u64)>,
}

impl Drop for Step {
    fn drop(&mut self) {
        self.progress.cancel();
    }
}

impl Step {
    pub(super) fn new(node: Arc<Node>, volume: Volume, transfer: Transfer, staging: Staging) -> Self {
        Self { node, volume, transfer, staging, progress: Progress::default(), failure: Default::default() }
    }

    pub(super) async fn run(self) {
        if !self.store_report(&self.report()).await {
            return;
        }
        let volume = &self.volume.name;
        tracing::info!(volume, phase = ?self.transfer.phase, "receiving a volume");
        let result = tokio::select! {
            result = self.fill_with_retries() => result,
            never = self.report_progress() => match never {},
        };
        let mut report = self.report();
        report.is_done = result.is_ok();
        report.is_hopeless = result.is_err();
        report.error = result.err().unwrap_or_default();
        if report.is_hopeless {
            tracing::warn!(volume, error = report.error, "could not receive a volume");
        }
        self.store_report(&report).await;
        // The phase `finishing` always follows, so these passes cannot reach an installed directory.
        while report.is_done && self.transfer.phase == Phase::Copying && self.transfer.backup.is_none() {
            sleep(REFRESH_INTERVAL).await;
            if let Err(error) = self.pull().await {
                tracing::info!(volume, error = error.message, "could not refresh the copy of a volume");
            }
        }
    }

    /// Makes attempts until one succeeds or is hopeless.
    async fn fill_with_retries(&self) -> Result<(), String> {
        let mut delay = FIRST_RETRY_DELAY;
        let mut advanced_at = Instant::now();
        loop {
            let bytes_before = self.progress.bytes();
            let attempt = match &self.transfer.backup {
                Some(backup) => self.restore(backup).await,
                None if self.transfer.phase == Phase::Finishing => self.copy_rest().await,
                None => self.copy_bulk().await,
            };
            let Err(AttemptError { message, is_hopeless }) = attempt else { return Ok(()) };
            if is_hopeless {
                return Err(message);
            }
            tracing::info!(
                volume = self.volume.name,
                error = message,
                "the transfer of a volume is tried again"
            );
            // In the last step, progress excuses only the first failure, because a service is waiting.
            let is_copying = self.transfer.phase == Phase::Copying;
            if self.progress.bytes() > bytes_before && (is_copying || delay == FIRST_RETRY_DELAY) {
                advanced_at = Instant::now();
                delay = FIRST_RETRY_DELAY;
            }
            if is_copying || advanced_at.elapsed() >= QUIET_RETRIES {
                self.failure.send_replace((message, self.progress.bytes()));
            }
            sleep(delay).await;
            delay = LONGEST_RETRY_DELAY.min(2 * delay);
        }
    }

    /// Copies the volume while its users run.
    async fn copy_bulk(&self) -> Result<(), AttemptError> {
        let mut durations = Vec::new();
        while needs_another_pass(&durations) {
            let start = Instant::now();
            self.pull().await?;
            durations.push(start.elapsed());
        }
        Ok(())
    }

    /// Copies what has changed, now that the volume's users have stopped.
    async fn copy_rest(&self) -> Result<(), AttemptError> {
        let Summary { unsettled, .. } = self.pull().await?;
        if unsettled == 0 {
            return Ok(());
        }
        Err(AttemptError::temporary(format!(
            "the files of volume {} on {} change although its services have stopped; stop the program that writes them",
            self.volume.name, self.volume.hostname
        )))
    }

    async fn restore(&self, backup: &BackupSource) -> Result<(), AttemptError> {
        let staging = Arc::clone(&self.staging).lock_owned().await;
        let directory = self.staging_directory().await?;
        let node = Arc::clone(&self.node);
        let backup = backup.clone();
        let progress = self.progress.clone();
        // The task outlives a step that is dropped, and holds the lock until it has stopped writing.
        let restore = tokio::spawn(async move {
            let _staging = staging;
            node.restore_into(&backup, &directory, progress).await
        });
        restore.await.map_err(AttemptError::temporary)?
    }

    pub(super) async fn staging_directory(&self) -> Result<PathBuf, AttemptError> {
        let socket = self.node.membership.engine_socket();
        Ok(swarm_agent::volumes::transfer_directory(&socket, &self.volume, &self.transfer).await?)
    }

    async fn report_progress(&self) -> Infallible {
        let mut stored = self.report();
        loop {
            sleep(REPORT_INTERVAL).await;
            let report = self.report();
            if report != stored {
                self.store_report(&report).await;
                stored = report;
            }
        }
    }

    fn report(&self) -> TransferReport {
        let mut report = TransferReport::default();
        report.transfer.clone_from(&self.transfer.id);
        report.step = self.transfer.step;
        report.bytes = self.progress.bytes();
        report.total_bytes = self.progress.total_bytes().max(report.bytes);
        let (message, bytes) = &*self.failure.borrow();
        // A failure is over once the copy advances again, unless a stopped service is waiting for it.
        if *bytes == report.bytes || self.transfer.phase == Phase::Finishing {
            report.error.clone_from(message);
        }
        report
    }

    /// Stores a report, however long the store is unreachable. Returns false if the step is already over.
    async fn store_report(&self, report: &TransferReport) -> bool {
        loop {
            match self.node.machine_store().report_transfer(&self.volume.id, report).await {
                Ok(is_stored) => return is_stored,
                Err(error) => tracing::debug!(%error, "could not report on the transfer of a volume"),
            }
            sleep(REPORT_INTERVAL).await;
        }
    }
}

/// Decides from the durations of the passes so far whether another one would shorten the last pass, which has to copy
/// whatever changed during the pass before it.
fn needs_another_pass(durations: &[Duration]) -> bool {
    match durations {
        [] => true,
        [.., last] if *last < SHORT_PASS || durations.len() >= MOST_PASSES => false,
        [.., previous, last] => *last < *previous * 3 / 4,
        [_] => true,
    }
}

impl AttemptError {
    pub(super) fn temporary(message: impl ToString) -> Self {
        Self { message: message.to_string(), is_hopeless: false }
    }
}

impl From<EngineError> for AttemptError {
    fn from(error: EngineError) -> Self {
        Self { message: error.to_string(), is_hopeless: matches!(error, EngineError::Status(..)) }
    }
}

impl From<CopyError> for AttemptError {
    fn from(error: CopyError) -> Self {
        Self { message: with_causes(&error), is_hopeless: error.is_permanent() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_are_repeated_while_they_get_shorter() {
        let needs_another = |millis: &[u64]| {
            needs_another_pass(&Vec::from_iter(millis.iter().copied().map(Duration::from_millis)))
        };
        assert!(needs_another(&[]));
        assert!(needs_another(&[60_000]));
        assert!(needs_another(&[60_000, 5_000]));
        assert!(!needs_another(&[100]));
        assert!(!needs_another(&[60_000, 5_000, 400]));
        assert!(!needs_another(&[60_000, 5_000, 4_500]));
        assert!(!needs_another(&[128_000, 64_000, 32_000, 16_000, 8_000, 4_000, 2_000, 1_000]));
    }
}
