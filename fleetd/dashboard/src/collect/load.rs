//! Keeps the dashboard from adding load to a store that is in trouble.
//!
//! A store keeps working on a request after its client has timed out, so retries at a fixed rate can keep it
//! overloaded. The dashboard therefore times the read of a single key, and postpones more expensive requests while that
//! read is slow.

use std::time::Duration;

use fleet_registry::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::RETRY_DELAY;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_secs(1);
/// The longest time for which a request is postponed, so that even a store that is always slow is still read.
const MAX_DELAY: Duration = Duration::from_secs(30);

/// Tracks whether the store answers promptly. Clones share this state.
#[derive(Clone)]
pub(crate) struct StoreLoad {
    is_prompt: watch::Sender<bool>,
}

impl Default for StoreLoad {
    fn default() -> Self {
        Self { is_prompt: watch::Sender::new(true) }
    }
}

impl StoreLoad {
    /// Pauses, times one read from the store, and returns whether the store answered promptly.
    pub(super) async fn probe(&self, registry: &Registry) -> bool {
        sleep(PROBE_INTERVAL).await;
        let mut read = std::pin::pin!(registry.client().get(registry.keys().scheduler()));
        let answer = timeout(SLOW, &mut read).await;
        let is_prompt = matches!(answer, Ok(Ok(_)));
        self.is_prompt.send_replace(is_prompt);
        if answer.is_err() {
            // The next probe must not queue up behind this one.
            let _ = read.await;
        }
        is_prompt
    }

    pub(super) fn is_prompt(&self) -> bool {
        *self.is_prompt.borrow()
    }

    /// Waits until the store can take another request.
    pub(super) async fn admit(&self) {
        let _ = timeout(MAX_DELAY, self.is_prompt.subscribe().wait_for(|is_prompt| *is_prompt)).await;
    }
}

/// The pause between attempts at an expensive operation. The pause doubles after each failure, and is reset once an
/// attempt has run for a while without failing.
pub(crate) struct Backoff {
    delay: Duration,
    started: Instant,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { delay: RETRY_DELAY, started: Instant::now() }
    }

    /// Pauses after a failed attempt.
    pub(crate) async fn wait(&mut self) {
        sleep(self.next_delay(self.started.elapsed())).await;
        self.started = Instant::now();
    }

    /// Pauses after a failed read of the store. If the store was responding promptly (`was_prompt`), the usual growing
    /// pause applies. Otherwise the failure is blamed on an outage, and the pause is short. In both cases, this then
    /// waits up to `MAX_DELAY` for the store to respond promptly.
    pub(super) async fn wait_for(&mut self, store: &StoreLoad, was_prompt: bool) {
        if was_prompt {
            self.wait().await;
        } else {
            sleep(RETRY_DELAY).await;
        }
        store.admit().await;
        self.started = Instant::now();
    }

    fn next_delay(&mut self, lasted: Duration) -> Duration {
        let delay = if lasted > MAX_DELAY { RETRY_DELAY } else { self.delay };
        self.delay = (delay * 2).min(MAX_DELAY);
        // The dashboards of several members must not retry in step.
        delay.mul_f64(0.75 + rand::random::<f64>() / 4.0)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn pauses_double_until_an_attempt_has_lasted() {
        let mut backoff = Backoff::new();
        for (lasted, seconds) in [(5, 1), (5, 2), (5, 4), (0, 8), (5, 16), (5, 30), (5, 30), (600, 1), (5, 2)]
        {
            let delay = backoff.next_delay(Duration::from_secs(lasted));
            let full = Duration::from_secs(seconds);
            assert!((full * 3 / 4..=full).contains(&delay), "{delay:?} instead of {full:?}");
        }
    }

    #[tokio::test]
    async fn requests_wait_while_the_store_is_slow() {
        let load = StoreLoad::default();
        assert!(load.admit().now_or_never().is_some());
        load.is_prompt.send_replace(false);
        let mut waiting = std::pin::pin!(load.admit());
        assert!((&mut waiting).now_or_never().is_none());
        load.is_prompt.send_replace(true);
        assert!(waiting.now_or_never().is_some());
    }
}
