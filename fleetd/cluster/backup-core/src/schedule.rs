//! Decides when a backup is due, when to retry a failed backup, and when a backup counts as late.
//!
//! Both "due" and "late" are computed from the wall clock, so restarting fleetd does not hide a late backup. Only a
//! machine that has just booted gets a grace period to catch up.

use std::time::Duration;

use crate::report::Target;

/// The time after which an overdue backup is reported as a problem.
const LATE: Duration = Duration::from_mins(30);
const BOOT_GRACE: Duration = Duration::from_mins(5);
const FIRST_RETRY: Duration = Duration::from_secs(30);
const LONGEST_RETRY: Duration = Duration::from_mins(30);
/// The number of seconds by which another manager's clock may be ahead.
const CLOCK_SKEW: i64 = 300;

/// The state of the backups to one destination. In its methods, `now` is in seconds since 1970, and `uptime` is the
/// time since the machine booted.
#[derive(Clone, Debug, Default)]
pub struct Schedule {
    newest: Option<i64>,
    due_since: Option<Duration>,
    /// How long a backup had already been overdue at the time `due_since`.
    backlog: Duration,
    failure: Option<String>,
    retry_delay: Duration,
    retry_at: Duration,
}

impl Schedule {
    /// Records the times of the existing backups. A backup dated in the future, because of a wrong clock, does not
    /// delay the next backup.
    pub fn found(&mut self, times: impl IntoIterator<Item = i64>, now: i64) {
        let newest = times.into_iter().filter(|time| *time <= now + CLOCK_SKEW).max();
        if newest != self.newest {
            self.newest = newest;
            self.due_since = None;
        }
    }

    /// Whether the newest backup is too old.
    #[must_use]
    pub fn is_due(&self, every: Duration, now: i64) -> bool {
        let is_recent = |time| (-CLOCK_SKEW..every.as_secs().cast_signed()).contains(&(now - time));
        !every.is_zero() && !self.newest.is_some_and(is_recent)
    }

    /// Updates how long a backup has been overdue, and returns whether to attempt one now.
    pub fn poll(&mut self, every: Duration, now: i64, uptime: Duration) -> bool {
        let is_due = self.is_due(every, now);
        if self.due_since.is_none() {
            let age = self.newest.and_then(|time| u64::try_from(now - time).ok());
            self.backlog = Duration::from_secs(age.unwrap_or(0)).saturating_sub(every);
        }
        self.due_since = is_due.then(|| self.due_since.unwrap_or(uptime));
        (is_due || self.failure.is_some()) && uptime >= self.retry_at
    }

    /// Records the outcome of a backup attempt. The delay before the next retry doubles with each failure, up to a
    /// limit.
    pub fn finish(&mut self, outcome: Result<(), String>, uptime: Duration) {
        match outcome {
            Ok(()) => *self = Self { newest: self.newest, ..Self::default() },
            Err(reason) => {
                self.failure = Some(reason);
                self.retry_delay = (self.retry_delay * 2).clamp(FIRST_RETRY, LONGEST_RETRY);
                self.retry_at = uptime + self.retry_delay;
            }
        }
    }

    /// Reports the state of the backups. In messages, `destination` follows the words "the backup to".
    #[must_use]
    pub fn report(&self, destination: &str, uptime: Duration) -> Target {
        let waited =
            self.due_since.map_or(Duration::ZERO, |since| self.backlog + uptime.saturating_sub(since));
        let problem = match &self.failure {
            Some(reason) => Some(format!("the backup to {destination} failed: {reason}")),
            None if waited >= LATE && uptime >= BOOT_GRACE => {
                Some(format!("the backup to {destination} is {} minutes late", waited.as_secs() / 60))
            }
            None => None,
        };
        Target { newest: self.newest, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_backup_is_due_and_late_by_the_date() {
        let mut schedule = Schedule::default();
        assert!(schedule.is_due(HOUR, 0) && !schedule.is_due(Duration::ZERO, 0));
        schedule.found([100, 1000, 9_000_000], 2000);
        assert!(!schedule.is_due(HOUR, 4599) && schedule.is_due(HOUR, 4600));
        assert!(schedule.is_due(HOUR, 0), "the clock was set back");
        assert!(schedule.poll(HOUR, 4600, HOUR));
        assert_eq!(schedule.report("x", HOUR).problem, None);
        assert!(schedule.poll(HOUR, 6400, HOUR + LATE));
        assert_eq!(schedule.report("x", HOUR + LATE).problem.unwrap(), "the backup to x is 30 minutes late");
    }

    #[test]
    fn a_restart_hides_nothing_but_a_boot_gets_time_to_catch_up() {
        let problem_at_start = |uptime| {
            let mut schedule = Schedule::default();
            schedule.found([0], 7200);
            assert!(schedule.poll(HOUR, 7200, uptime));
            schedule.report("x", uptime).problem
        };
        assert_eq!(problem_at_start(BOOT_GRACE).unwrap(), "the backup to x is 60 minutes late");
        assert_eq!(problem_at_start(Duration::ZERO), None);
    }

    #[test]
    fn a_failure_is_reported_and_repeated_until_an_attempt_succeeds() {
        let mut schedule = Schedule::default();
        let mut attempts = Vec::new();
        for uptime in (0..100).map(Duration::from_mins) {
            if schedule.poll(HOUR, 0, uptime) {
                attempts.push(uptime.as_secs() / 60);
                schedule.finish(Err("no room".into()), uptime);
            }
        }
        assert_eq!(attempts, [0, 1, 2, 4, 8, 16, 32, 62, 92]);
        assert_eq!(schedule.report("x", HOUR * 2).problem.unwrap(), "the backup to x failed: no room");
        schedule.found([0], 0);
        schedule.finish(Ok(()), HOUR * 2);
        assert!(!schedule.poll(HOUR, 1, HOUR * 3));
        assert_eq!(schedule.report("x", HOUR * 3).problem, None);
    }
}
