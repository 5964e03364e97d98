//! Chooses the pauses between the attempts of a retry. The caller does the waiting.
//!
//! Pauses double, so that a server that fails from overload gets less work the longer it fails. They are also random,
//! so that clients which failed at the same moment do not return at the same moment.

use std::time::Duration;

/// The pauses of one series of attempts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a series whose upper bound begins at `first`, and doubles until it reaches `longest`.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// Creates a series like [`Backoff::new`], from milliseconds.
    #[must_use]
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self::new(Duration::from_millis(first), Duration::from_millis(longest))
    }

    /// Returns the next pause, which is between half of the present bound and the whole bound.
    pub fn pause(&mut self) -> Duration {
        let bound = self.next.min(self.longest);
        self.next = bound.saturating_mul(2);
        rand::random_range(bound / 2..=bound)
    }

    /// Begins the series again. Call this after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_begin_again_after_a_success() {
        let mut backoff = Backoff::from_millis(100, 500);
        for _ in 0..100 {
            for bound in [100, 200, 400, 500, 500] {
                assert!((bound / 2..=bound).contains(&backoff.pause().as_millis()), "{bound}");
            }
            backoff.reset();
        }
    }

    #[test]
    fn clients_that_fail_together_pause_for_different_times() {
        let pauses: BTreeSet<_> = (0..100).map(|_| Backoff::from_millis(100, 500).pause()).collect();
        assert!(pauses.len() > 90);
    }
}
