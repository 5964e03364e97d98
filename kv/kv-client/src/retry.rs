//! Paces the retries of all callers of one client together. A daemon has dozens of calls and watches. If each of them
//! retried by itself, their requests would take the CPU time that a slow store needs to elect a leader.
//!
//! Callers whose attempt has failed form a queue, which releases one of them after each pause. As soon as any call
//! succeeds, all of them try again.

use std::sync::atomic::{AtomicBool, Ordering};

use backoff::Backoff;
use tokio::sync::{Mutex, Notify};

/// The pauses are long enough to give an overloaded store time to recover, and short enough to find a new leader quickly.
pub(crate) const PAUSES: Backoff = Backoff::from_millis(50, 400);

pub(crate) struct RetryQueue {
    backoff: Mutex<Backoff>,
    has_succeeded: AtomicBool,
    succeeded: Notify,
}

impl Default for RetryQueue {
    fn default() -> Self {
        Self { backoff: Mutex::new(PAUSES), has_succeeded: AtomicBool::new(false), succeeded: Notify::new() }
    }
}

impl RetryQueue {
    /// Waits until the caller may try again.
    pub(crate) async fn turn(&self) {
        let pause = async {
            // The lock is the queue, so it is held during the pause.
            let mut backoff = self.backoff.lock().await;
            if self.has_succeeded.swap(false, Ordering::Relaxed) {
                backoff.reset();
            }
            tokio::time::sleep(backoff.pause()).await;
        };
        tokio::select! {
            () = self.succeeded.notified() => {}
            () = pause => {}
        }
    }

    /// Records that a member with a leader has answered.
    pub(crate) fn succeed(&self) {
        self.has_succeeded.store(true, Ordering::Relaxed);
        self.succeeded.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hundred_callers_retry_no_more_often_than_one() {
        let queue = RetryQueue::default();
        let attempts = Cell::new(0);
        let caller = |_| async {
            for _ in 0..1000 {
                queue.turn().await;
                attempts.set(attempts.get() + 1);
            }
        };
        assert!(timeout(Duration::from_secs(10), join_all((0..100).map(caller))).await.is_err());
        assert!((25..=53).contains(&attempts.get()), "{}", attempts.get());
    }

    #[tokio::test(start_paused = true)]
    async fn one_success_releases_all_callers() {
        let queue = RetryQueue::default();
        let start = Instant::now();
        let success = async {
            sleep(Duration::from_secs(1)).await;
            queue.succeed();
        };
        tokio::join!(join_all((0..100).map(|_| queue.turn())), success);
        assert_eq!(start.elapsed(), Duration::from_secs(1));
    }
}
