//! Decides which failed transfers to retry, and shows the user a countdown between attempts. The retry schedule matches
//! Docker's.

use std::sync::LazyLock;
use std::time::Duration;

use crate::error::{ImageError, Result};
use crate::event::{Event, RETRYING, Sink};

const SECOND: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The failed attempts for one blob or manifest.
pub(super) struct Retries<'a> {
    attempts: u32,
    pause: Duration,
    failures: u32,
    id: String,
    sink: &'a dyn Sink,
}

impl<'a> Retries<'a> {
    /// Creates the retry state. The countdown appears in the line `id` of the client's display.
    pub(super) fn new(attempts: u32, pause: Duration, id: String, sink: &'a dyn Sink) -> Self {
        Self { attempts, pause, failures: 0, id, sink }
    }

    /// Resets the count of failures after the transfer has made progress.
    pub(super) fn note_progress(&mut self) {
        self.failures = 0;
    }

    /// Waits until the next attempt is due, or returns the error if there will be no retry.
    pub(super) async fn after(&mut self, error: ImageError) -> Result<()> {
        let Some(mut left) = self.next_pause(&error) else { return Err(error) };
        tracing::warn!(id = self.id, error = %error.report(), attempt = self.failures, "retrying a transfer");
        while !left.is_zero() {
            self.sink.event(Event::layer(&self.id, countdown(left)));
            tokio::time::sleep(left.min(SECOND)).await;
            left = left.saturating_sub(SECOND);
        }
        Ok(())
    }

    fn next_pause(&mut self, error: &ImageError) -> Option<Duration> {
        self.failures += 1;
        let pause = self.pause.saturating_mul(self.failures).min(LONGEST_PAUSE);
        (self.failures < self.attempts && is_transient(error)).then_some(pause)
    }
}

/// Whether the same request may succeed a little later.
pub(super) fn is_transient(error: &ImageError) -> bool {
    /// The errors with which a registry reports a lost or damaged upload.
    const UPLOADS: [&str; 4] =
        ["blob upload unknown", "blob upload invalid", "digest invalid", "size invalid"];
    match error {
        ImageError::Registry { message, status } => {
            matches!(status, 408 | 416 | 500..) || UPLOADS.iter().any(|known| message.starts_with(known))
        }
        _ => false,
    }
}

/// Returns the countdown message. It comes from a table, because [`Event::Layer`] takes static text.
fn countdown(left: Duration) -> &'static str {
    static LINES: LazyLock<Vec<String>> = LazyLock::new(|| {
        let line = |seconds| match seconds {
            0 | 1 => format!("{RETRYING} 1 second"),
            _ => format!("{RETRYING} {seconds} seconds"),
        };
        (0..=LONGEST_PAUSE.as_secs()).map(line).collect()
    });
    &LINES[left.as_secs() as usize]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::{RegistryConfig, Timing, registry_error};

    fn pauses(attempts: u32, status: u16) -> Vec<&'static str> {
        let sink = |_: Event| {};
        let mut retries = Retries::new(attempts, Timing::default().pause, String::new(), &sink);
        std::iter::from_fn(|| retries.next_pause(&registry_error("", status))).map(countdown).collect()
    }

    #[test]
    fn pauses_are_those_of_docker() {
        let expected = [5, 10, 15, 20].map(|seconds| format!("Retrying in {seconds} seconds"));
        assert_eq!(pauses(RegistryConfig::default().attempts, 503), expected);
        assert_eq!(pauses(100, 503).last(), Some(&"Retrying in 60 seconds"));
        assert!(pauses(5, 403).is_empty());
    }
}
