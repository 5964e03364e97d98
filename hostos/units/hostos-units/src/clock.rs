//! Reads the monotonic clock and the wall clock, both in microseconds.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use units_core::{Moment, micros};

pub(crate) fn now() -> Moment {
    Moment(read(ClockId::CLOCK_MONOTONIC))
}

/// Returns the current time in microseconds since 1970.
pub(crate) fn wall_clock() -> u64 {
    read(ClockId::CLOCK_REALTIME)
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock).map(Duration::from).unwrap_or_default();
    micros(time)
}
