//! Helpers for waiting until a deadline passes or the user interrupts the command.

use std::time::{Duration, Instant};

use machine_core::driver::{Cancel, DriverError};
use tokio::runtime::{Builder, Runtime};

const INTERVAL: Duration = Duration::from_millis(500);

/// The end of a wait.
pub(crate) struct Deadline<'a> {
    start: Instant,
    limit: Duration,
    cancel: &'a Cancel,
}

impl<'a> Deadline<'a> {
    pub(crate) fn after(limit: Duration, cancel: &'a Cancel) -> Self {
        Self { start: Instant::now(), limit, cancel }
    }

    pub(crate) fn seconds(&self) -> u64 {
        self.limit.as_secs()
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.start.elapsed() >= self.limit
    }

    /// Sleeps until the next attempt, and fails if the user has interrupted the command.
    pub(crate) fn pause(&self) -> Result<(), DriverError> {
        std::thread::sleep(INTERVAL);
        self.cancel.check()
    }

    /// Returns whether the condition came true in time.
    pub(crate) fn until(
        &self,
        mut condition: impl FnMut() -> Result<bool, DriverError>,
    ) -> Result<bool, DriverError> {
        while !condition()? {
            if self.has_passed() {
                return Ok(false);
            }
            self.pause()?;
        }
        Ok(true)
    }
}

pub(crate) fn runtime() -> Result<Runtime, DriverError> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|error| DriverError::failed("could not start a runtime").source(error))
}

/// Returns the result of `work`, or `None` after `limit`.
pub(crate) fn run<T>(
    runtime: &Runtime,
    limit: Duration,
    cancel: &Cancel,
    work: impl Future<Output = T>,
) -> Result<Option<T>, DriverError> {
    let cancelled = async {
        while !cancel.is_cancelled() {
            tokio::time::sleep(INTERVAL).await;
        }
    };
    runtime.block_on(async {
        tokio::select! {
            result = tokio::time::timeout(limit, work) => Ok(result.ok()),
            () = cancelled => Err(DriverError::cancelled()),
        }
    })
}
