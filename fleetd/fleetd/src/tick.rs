//! Times the checks of local state that no event reports. They are due at multiples of their intervals, so that they
//! share their wake-ups.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Waits for the next multiple of `interval`, which is a whole number of seconds.
pub(crate) async fn next(interval: Duration) {
    let seconds = (EPOCH.elapsed().as_secs() + 1).next_multiple_of(interval.as_secs());
    sleep_until(*EPOCH + Duration::from_secs(seconds)).await;
}
