//! Decides that the machine falls asleep once it has been unused for the whole delay, and wakes as soon as it is used.

use std::time::Duration;

/// The number of checks within one delay. A machine falls asleep up to two checks late.
const CHECKS_PER_DELAY: u32 = 10;

/// A change of the sleep state, which PID 1 performs and reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Transition {
    /// Return memory, and stop the periodic checks.
    FallAsleep,
    /// Check the clock, and resume the periodic checks.
    Wake,
}

/// The sleep state that is carried from one observation of the machine to the next. Times are measured from the
/// creation of this value, on a monotonic clock.
#[derive(Debug)]
pub struct Sleeper {
    delay: Duration,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The machine was in use at the last observation. It may remain in use until just before the next observation.
    Used,
    UnusedSince(Duration),
    Asleep,
}

impl Sleeper {
    /// Creates the state of a machine that has just booted.
    #[must_use]
    pub fn new(delay: Duration) -> Self {
        Self { delay, state: State::Used }
    }

    /// Returns the time until the next observation, or `None` while the machine is asleep. A sleeping machine is
    /// observed only when something uses it.
    #[must_use]
    pub fn pause(&self) -> Option<Duration> {
        (self.state != State::Asleep).then(|| self.delay / CHECKS_PER_DELAY)
    }

    /// Records an observation, and returns the transition that is due. `is_used` means that there is work now, or that
    /// a request came since the last observation.
    pub fn observe(&mut self, now: Duration, is_used: bool) -> Option<Transition> {
        let (state, transition) = match (self.state, is_used) {
            (State::Asleep, true) => (State::Used, Some(Transition::Wake)),
            (State::Used | State::UnusedSince(_), true) => (State::Used, None),
            (State::Used, false) => (State::UnusedSince(now), None),
            (State::UnusedSince(since), false) if now.saturating_sub(since) >= self.delay => {
                (State::Asleep, Some(Transition::FallAsleep))
            }
            (State::UnusedSince(_) | State::Asleep, false) => (self.state, None),
        };
        self.state = state;
        transition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates each second, with requests at random moments and the work that they start.
    #[test]
    fn in_random_histories_it_sleeps_neither_early_nor_late_nor_through_a_use() {
        for seed in 0..200_u64 {
            let mut bits = seed;
            let mut below = |limit: u64| {
                bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (bits >> 33) % limit
            };
            let delay = 10 * (1 + below(9));
            let mut sleeper = Sleeper::new(Duration::from_secs(delay));
            let mut last_use = 0;
            let mut observed = 0;
            let mut has_request = false;
            let mut reports = String::new();
            for now in 1..5000 {
                if below(delay) == 0 {
                    has_request = true;
                    last_use = last_use.max(now + below(2) * below(2 * delay));
                }
                if sleeper.pause().map_or(has_request, |pause| now >= observed + pause.as_secs()) {
                    let transition = sleeper.observe(Duration::from_secs(now), has_request || now < last_use);
                    reports.extend(transition.map(|it| format!("{}\n", it.report())));
                    observed = now;
                    has_request = false;
                }
                let unused = now.saturating_sub(last_use);
                if crate::is_asleep(&reports) {
                    assert!(unused >= delay, "seed {seed}: asleep at {now}");
                } else {
                    assert!(unused <= delay + delay / 5, "seed {seed}: awake at {now}");
                }
            }
            assert!(reports.contains(Transition::Wake.report()), "seed {seed} never woke");
        }
    }
}
