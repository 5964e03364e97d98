//! Counts the messages of each unit, and decides which are dropped. The caller passes in the current time.

use std::collections::BTreeMap;
use std::time::Duration;

use units_core::Moment;

/// At most `burst` messages in `interval`. If either is zero, there is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rate {
    pub(crate) interval: Duration,
    pub(crate) burst: u32,
}

#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    pub(crate) default: Rate,
    /// The interval and burst overrides of running units, by unit name. `None` means that the unit uses the default.
    pub(crate) overrides: BTreeMap<String, (Option<Duration>, Option<u32>)>,
    windows: BTreeMap<String, Window>,
}

#[derive(Debug)]
struct Window {
    ends: Moment,
    /// The number of error messages. Errors are counted separately, so that a flood of other messages does not cause
    /// errors to be dropped.
    errors: u32,
    others: u32,
    dropped: u64,
}

impl RateLimit {
    /// Counts a message, and returns whether to keep it. Messages that belong to no unit are always kept. An interval
    /// lasts until [`RateLimit::expire`] ends it.
    pub(crate) fn admit(&mut self, unit: &str, priority: u8, now: Moment) -> bool {
        let (interval, burst) = self.overrides.get(unit).copied().unwrap_or_default();
        let interval = interval.unwrap_or(self.default.interval);
        let burst = burst.unwrap_or(self.default.burst);
        if unit.is_empty() || interval.is_zero() || burst == 0 {
            return true;
        }
        let fresh = || Window { ends: now.after(interval), errors: 0, others: 0, dropped: 0 };
        let window = self.windows.entry(unit.to_owned()).or_insert_with(fresh);
        let count = if priority <= 3 { &mut window.errors } else { &mut window.others };
        if *count >= burst {
            window.dropped += 1;
            return false;
        }
        *count += 1;
        true
    }

    /// Returns when the next interval in which messages were dropped ends. [`RateLimit::expire`] can then report them.
    pub(crate) fn next_report(&self) -> Option<Moment> {
        self.windows.values().filter(|window| window.dropped > 0).map(|window| window.ends).min()
    }

    /// Forgets the intervals that have ended. For each of them in which messages were dropped, returns the unit's name
    /// and the number of dropped messages.
    pub(crate) fn expire(&mut self, now: Moment) -> Vec<(String, u64)> {
        let mut losses = Vec::new();
        self.windows.retain(|unit, window| {
            if window.ends <= now && window.dropped > 0 {
                losses.push((unit.clone(), window.dropped));
            }
            window.ends > now
        });
        losses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noisy_unit_loses_only_its_own_chatter_and_only_for_the_interval() {
        let default = Rate { interval: Duration::from_micros(30), burst: 2 };
        let mut limit = RateLimit { default, ..RateLimit::default() };
        assert_eq!([0, 1, 2, 3].map(|at| limit.admit("a", 6, Moment(at))), [true, true, false, false]);
        assert!(limit.admit("a", 3, Moment(4)) && limit.admit("b", 6, Moment(4)));
        assert_eq!(limit.next_report(), Some(Moment(30)));
        assert_eq!(limit.expire(Moment(29)), []);
        assert_eq!(limit.expire(Moment(40)), [("a".to_owned(), 2)]);
        assert!(limit.windows.is_empty());
        assert!(limit.admit("a", 6, Moment(40)));
    }
}
