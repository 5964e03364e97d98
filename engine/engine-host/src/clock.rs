//! The one place that reads the clock for records and events.

use std::time::{SystemTime, UNIX_EPOCH};

use engine_core::timestamp::Nanos;

/// Returns the current wall-clock time.
pub fn now() -> Nanos {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}
