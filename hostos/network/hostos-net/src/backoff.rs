//! The exponential backoff for all retries. It does no I/O.
//!
//! Each attempt doubles the pause before the next one, up to a limit. A rejection is treated like no response, and does
//! not bring the next attempt forward. Only success or a new carrier resets the backoff.

use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::SmallRng;

/// The initial and the maximum pause of a backoff.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace(Duration, Duration);

impl Pace {
    /// The pace for requests that the boot waits for.
    pub(crate) const URGENT: Self = Self(Duration::from_millis(500), Duration::from_secs(8));
    pub(crate) const NORMAL: Self = Self(Duration::from_secs(1), Duration::from_secs(60));
}

#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    pace: Pace,
    attempts: u32,
    due: Instant,
}

impl Backoff {
    /// Creates a backoff whose first attempt is due at once.
    pub(crate) fn new(pace: Pace, now: Instant) -> Self {
        Self { pace, attempts: 0, due: now }
    }

    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Records an attempt. The pause before the next attempt is shortened at random by up to a tenth, so that machines
    /// do not keep retrying in step after starting together.
    pub(crate) fn attempt(&mut self, now: Instant, random: &mut SmallRng) {
        let Pace(first, longest) = self.pace;
        let pause = first.saturating_mul(2u32.saturating_pow(self.attempts)).min(longest);
        self.attempts = self.attempts.saturating_add(1);
        self.due = now + pause.mul_f64(random.random_range(0.9..1.0));
    }
}
