//! Decides when an action may be tried again. This module does no I/O.

use std::time::{Duration, Instant};

use backoff::Backoff;
use replication_core::agent::Action;

/// The pauses after the failure of an action that a service may be waiting for. A demotion fails until the volume's
/// tasks have stopped.
const URGENT: Backoff = Backoff::from_millis(500, 1000);
/// The pauses after the failure of an action that needs space or copies files.
const COSTLY: Backoff = Backoff::from_millis(2000, 60_000);
/// The pauses between links that do not last. Each link that breaks holds up the volume's writes for seconds.
const LINKS: Backoff = Backoff::from_millis(2000, 300_000);
/// A link that has lasted this long was not part of a series.
const STABLE: Duration = Duration::from_mins(2);
/// How often an action must fail in a row before the failure counts as lasting.
const ATTEMPTS: u32 = 3;

pub(crate) struct Pacing {
    failure: Option<Failure>,
    connected_at: Option<Instant>,
    links: Backoff,
    next_link: Option<Instant>,
}

/// The action that has failed last.
struct Failure {
    action: Action,
    count: u32,
    retry_at: Instant,
    pauses: Backoff,
}

impl Pacing {
    pub(crate) fn new() -> Self {
        Self { failure: None, connected_at: None, links: LINKS, next_link: None }
    }

    /// Returns how long an action must wait, if it must.
    pub(crate) fn delay(&self, action: Action, now: Instant) -> Option<Duration> {
        let retry = self.failure.as_ref().filter(|it| it.action == action).map(|it| it.retry_at);
        let link = if action == Action::Connect { self.next_link } else { None };
        retry.max(link).filter(|time| *time > now).map(|time| time - now)
    }

    pub(crate) fn note_failure(&mut self, action: Action, now: Instant) {
        let first = match action {
            Action::Create { .. } | Action::Reserve { .. } => COSTLY,
            Action::GrowDevice { .. } | Action::GrowFilesystem { .. } => COSTLY,
            _ => URGENT,
        };
        let earlier = self.failure.take().filter(|it| it.action == action);
        let count = earlier.as_ref().map_or(1, |it| it.count.saturating_add(1));
        let mut pauses = earlier.map_or(first, |it| it.pauses);
        self.failure = Some(Failure { action, count, retry_at: now + pauses.pause(), pauses });
    }

    /// Whether the last action has failed too often to be put down to a passing cause.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.failure.as_ref().is_some_and(|it| it.count >= ATTEMPTS)
    }

    pub(crate) fn note_success(&mut self, action: Action, now: Instant) {
        self.failure = None;
        if action == Action::Connect {
            self.connected_at = Some(now);
        }
    }

    /// Notes that a link has broken while this machine's writes depended on it, or that the kernel has given it up.
    pub(crate) fn note_broken_link(&mut self, now: Instant) {
        let Some(connected_at) = self.connected_at.take() else { return };
        if now - connected_at >= STABLE {
            self.links.reset();
        } else {
            self.next_link = Some(now + self.links.pause());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_keeps_breaking_is_tried_less_often_and_delays_nothing_else() {
        let mut pacing = Pacing::new();
        let mut now = Instant::now();
        let mut link = |lifetime| {
            pacing.note_success(Action::Connect, now);
            now += lifetime;
            pacing.note_broken_link(now);
            assert_eq!(pacing.delay(Action::Resume, now), None);
            let delay = pacing.delay(Action::Connect, now).unwrap_or_default();
            now += delay;
            delay.as_secs()
        };
        let delays = [0; 10].map(|_| link(Duration::from_secs(10)));
        assert!(delays[0] <= 2 && delays[9] >= 150, "{delays:?}");
        assert_eq!(link(STABLE), 0);
        assert!(link(Duration::from_secs(10)) <= 2);
    }

    #[test]
    fn a_failure_delays_only_the_same_action() {
        let mut pacing = Pacing::new();
        let now = Instant::now();
        for count in 1..=9 {
            pacing.note_failure(Action::Reserve { size: 2 }, now);
            assert_eq!(pacing.keeps_failing(), count >= 3);
        }
        assert!(pacing.delay(Action::Reserve { size: 2 }, now) >= Some(Duration::from_secs(30)));
        assert_eq!(pacing.delay(Action::Reserve { size: 1 }, now), None);
        assert_eq!(pacing.delay(Action::Cut, now), None);
    }
}
