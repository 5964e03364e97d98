//! Deliberate delays for clients that depend on Docker being slower.
//!
//! Docker takes tens of milliseconds to report a start, and longer to remove a `--rm` container. Scripts and test
//! suites rely on both delays: they read the log right after the start, or query a `--rm` container that has just
//! exited. The delays do not affect a client that waits for the container to end, or that needs one of the container's
//! resources.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use engine_core::record::Record;
use engine_host::clock;
use tokio::sync::Notify;

use super::container::Container;
use super::{BoxFuture, Daemon};

/// How long a program must have run before its first output is expected.
const OUTPUT: Duration = Duration::from_millis(40);
/// The minimum lifetime of a `--rm` container, unless a client waits for its removal.
const SHORTEST_LIFE: Duration = Duration::from_millis(300);

/// How long a request waits for the removal of a conflicting container.
const REMOVAL: Duration = Duration::from_secs(10);

/// Counts the clients that wait for a container's removal.
#[derive(Debug, Default)]
pub(crate) struct RemovalWaiters {
    count: AtomicUsize,
    joined: Notify,
}

/// A guard that counts one client as waiting for a removal.
pub struct RemovalWaiter<'a> {
    waiters: &'a RemovalWaiters,
}

impl RemovalWaiters {
    pub(crate) fn join(&self) -> RemovalWaiter<'_> {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.joined.notify_waiters();
        RemovalWaiter { waiters: self }
    }

    /// Returns as soon as at least one client waits for the removal.
    async fn until_any(&self) {
        let mut joined = std::pin::pin!(self.joined.notified());
        // Register before reading the count, so that a waiter that joins in between is not missed.
        joined.as_mut().enable();
        if self.count.load(Ordering::SeqCst) == 0 {
            joined.await;
        }
    }
}

impl Drop for RemovalWaiter<'_> {
    fn drop(&mut self) {
        self.waiters.count.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Container {
    /// Returns the remaining time until the program has run for `age`.
    fn younger_than(&self, age: Duration) -> Option<Duration> {
        let lived = clock::now() - self.record().state.started_at;
        let lived = Duration::from_nanos(u64::try_from(lived).unwrap_or(u64::MAX));
        age.checked_sub(lived).filter(|left| !left.is_zero())
    }

    /// Gives a program that has just started time to write output or to exit.
    pub fn first_output(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let alive = self.record().state.is_alive();
            if let Some(left) = self.younger_than(OUTPUT)
                && alive
            {
                self.wait_at_most(left, |state| !state.is_running()).await;
            }
        })
    }

    /// Returns a guard that marks a client as waiting for the container's removal. While the guard exists, an automatic
    /// removal is not delayed.
    pub fn expect_removal(&self) -> RemovalWaiter<'_> {
        self.removal_waiters.join()
    }

    /// Delays the removal of a `--rm` container until [`SHORTEST_LIFE`] has passed since its start, so that clients can
    /// still request its output. The delay ends as soon as a client waits for the removal.
    pub(crate) async fn before_removal(&self) {
        if let Some(left) = self.younger_than(SHORTEST_LIFE) {
            // Continue when a waiter joins or the delay expires.
            let _ = tokio::time::timeout(left, self.removal_waiters.until_any()).await;
        }
    }
}

impl Daemon {
    /// Waits for the removal of an exited `--rm` container with this name, so that the name can be reused.
    pub(crate) async fn finish_removal(&self, name: &str) {
        let name = name.strip_prefix('/').unwrap_or(name);
        if let Ok(container) = self.containers.find(name)
            && container.name() == name
        {
            finish(&container).await;
        }
    }

    /// Waits for the removal of exited `--rm` containers, so that they no longer keep a volume or image in use. `uses`
    /// selects the containers to wait for. Gives up on a container if its removal fails or takes longer than `REMOVAL`.
    pub(crate) async fn finish_removals(&self, uses: impl Fn(&Record) -> bool) {
        let all = self.containers.all();
        for container in all.into_iter().filter(|c| uses(&c.record())) {
            finish(&container).await;
        }
    }
}

async fn finish(container: &Arc<Container>) {
    if !container.record().is_leaving() {
        return;
    }
    let _waiter = container.removal_waiters.join();
    // If the container is not removed, the caller reports the conflict.
    container.wait_at_most(REMOVAL, |state| state.is_removed() || state.removal_error.is_some()).await;
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};
    use std::time::Instant;

    use super::*;

    fn started_now() -> Container {
        let mut record = Record::default();
        record.prepared(1, clock::now());
        Container::new("/nowhere".into(), record)
    }

    /// Polls a future once, and returns whether it has finished. Unlike a measured time, the result does not depend on
    /// the computer's speed.
    fn is_ready(future: Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn a_removal_is_delayed_unless_a_client_waits_for_it() {
        let begun = Instant::now();
        let container = started_now();
        let waiter = container.expect_removal();
        assert!(is_ready(pin!(container.before_removal())));
        drop(waiter);
        container.before_removal().await;
        assert!(begun.elapsed() >= SHORTEST_LIFE / 2);
    }

    #[test]
    fn a_client_that_begins_to_wait_ends_the_delay() {
        let waiters = RemovalWaiters::default();
        let mut delay = pin!(waiters.until_any());
        assert!(!is_ready(delay.as_mut()));
        let _waiter = waiters.join();
        assert!(is_ready(delay));
    }

    #[tokio::test]
    async fn an_exit_ends_the_wait_for_output() {
        let container = started_now();
        container.record().exited(Default::default(), false);
        assert!(is_ready(pin!(container.first_output())));
        container.record().state.started_at -= 1_000_000_000;
        assert_eq!(container.younger_than(OUTPUT), None);
    }
}
