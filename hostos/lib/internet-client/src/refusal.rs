//! The one policy for refusals by outside services: cloud providers, management controllers and buckets.
//!
//! A client sorts each failed attempt into a [`Verdict`], and [`Attempts`] decides what comes next. The client keeps
//! only what is its own: which answers mean what, and how it waits. Time and randomness are arguments here, so that
//! blocking and asynchronous clients share the same decisions.

use std::time::{Duration, SystemTime};

/// The longest pause is this many times the first.
const MAX_GROWTH: u32 = 32;

/// What a failed attempt means. `Place` describes where else the request may go, if the answer says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict<Place = ()> {
    /// The same request may succeed later. The server has requested this delay, which may be zero.
    NotYet(Duration),
    /// Like `NotYet`, but the server was not reached, so its address may be mistyped.
    Unreachable,
    /// Another location, route or form of the request may succeed.
    NotHere(Place),
    /// The user has to change something.
    Never,
}

/// What a client does after a failed attempt.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next<Place = ()> {
    /// Repeat the request after this pause.
    Retry(Duration),
    /// Send the request there, without a pause.
    Move(Place),
    /// Report the last error.
    GiveUp,
}

/// The attempts of one request, and their limits.
#[derive(Clone, Debug)]
pub struct Attempts {
    backoff: Backoff,
    deadline: Duration,
    max_retries: u32,
    max_retries_if_unreachable: u32,
    moves_left: u32,
    retries: u32,
    paused: Duration,
}

impl Attempts {
    /// Allows retries whose pause ends before `deadline`, and no move.
    #[must_use]
    pub fn new(first_pause: Duration, deadline: Duration) -> Self {
        Self {
            backoff: Backoff { first: first_pause, most: first_pause.saturating_mul(MAX_GROWTH) },
            deadline,
            max_retries: u32::MAX,
            max_retries_if_unreachable: u32::MAX,
            moves_left: 0,
            retries: 0,
            paused: Duration::ZERO,
        }
    }

    /// Also limits the number of retries, with a lower limit for [`Verdict::Unreachable`].
    #[must_use]
    pub fn with_retries(self, max_retries: u32, max_retries_if_unreachable: u32) -> Self {
        Self { max_retries, max_retries_if_unreachable, ..self }
    }

    /// Allows this many moves to the places that [`Verdict::NotHere`] names.
    #[must_use]
    pub fn with_moves(self, moves: u32) -> Self {
        Self { moves_left: moves, ..self }
    }

    /// Returns the number of retries so far.
    #[must_use]
    pub fn retries(&self) -> u32 {
        self.retries
    }

    /// Returns the sum of the pauses so far. A client whose attempts may rightly take long, as uploads do, passes this
    /// as the elapsed time.
    #[must_use]
    pub fn paused(&self) -> Duration {
        self.paused
    }

    /// Decides what follows a failed attempt, when `elapsed` of the deadline is used. See [`Backoff::pause`] for `jitter`.
    pub fn next<Place>(&mut self, verdict: Verdict<Place>, elapsed: Duration, jitter: f64) -> Next<Place> {
        let requested = match verdict {
            Verdict::NotYet(requested) if self.retries < self.max_retries => requested,
            Verdict::Unreachable if self.retries < self.max_retries_if_unreachable => Duration::ZERO,
            Verdict::NotHere(place) if self.moves_left > 0 => {
                self.moves_left -= 1;
                return Next::Move(place);
            }
            Verdict::NotYet(_) | Verdict::Unreachable | Verdict::NotHere(_) | Verdict::Never => {
                return Next::GiveUp;
            }
        };
        // The back-off is added to a requested delay, since all clients were given the same time to return.
        let pause = requested.saturating_add(self.backoff.pause(self.retries, jitter));
        if pause >= self.deadline.saturating_sub(elapsed) {
            return Next::GiveUp;
        }
        self.retries += 1;
        self.paused = self.paused.saturating_add(pause);
        Next::Retry(pause)
    }
}

/// The range of delays between attempts.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The longest delay.
    pub most: Duration,
}

impl Backoff {
    /// Returns the pause after this attempt. `jitter`, between 0 and 1, keeps clients that failed together from
    /// retrying together.
    pub fn pause(self, attempt: u32, jitter: f64) -> Duration {
        let whole = self.first.saturating_mul(1 << attempt.min(16)).min(self.most);
        whole.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
    }
}

/// Returns how long a rate-limited client must wait, following DigitalOcean's headers. The burst limit sends
/// `Retry-After`. The hourly limit sends `RateLimit-Remaining: 0`, and the Unix time of the next allowed request in
/// `RateLimit-Reset`.
pub fn requested_delay<'a>(header: impl Fn(&str) -> Option<&'a str>, now: SystemTime) -> Option<Duration> {
    if let Some(pause) = header("retry-after").and_then(|value| retry_after(value, now)) {
        return Some(pause);
    }
    let is_used_up = header("ratelimit-remaining").is_some_and(|left| left.trim() == "0");
    if !is_used_up {
        return None;
    }
    let reset: u64 = header("ratelimit-reset")?.trim().parse().ok()?;
    let reset = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(reset))?;
    Some(reset.duration_since(now).unwrap_or_default())
}

/// Parses `Retry-After`, which holds seconds or a date.
fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    match value.trim().parse::<u64>() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => Some(httpdate::parse_http_date(value.trim()).ok()?.duration_since(now).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const BUSY: Verdict = Verdict::NotYet(Duration::ZERO);

    #[test]
    fn no_pause_reaches_beyond_the_deadline() {
        let mut attempts = Attempts::new(SECOND, 10 * SECOND);
        let pauses: Vec<Next> = (0..4).map(|_| attempts.next(BUSY, attempts.paused(), 1.0)).collect();
        let retry = |seconds| Next::Retry(Duration::from_secs(seconds));
        assert_eq!(pauses, [retry(1), retry(2), retry(4), Next::GiveUp]);

        let after = |requested, elapsed| {
            Attempts::new(SECOND, 10 * SECOND).next(Verdict::NotYet(requested), elapsed, 1.0)
        };
        assert_eq!(after(5 * SECOND, SECOND), retry(6));
        assert_eq!(after(5 * SECOND, 5 * SECOND), Next::GiveUp);
        assert_eq!(after(Duration::MAX, SECOND), Next::GiveUp);
    }

    #[test]
    fn each_verdict_has_its_own_limit() {
        for (verdict, expected) in
            [(BUSY, 5), (Verdict::Unreachable, 2), (Verdict::NotHere(()), 3), (Verdict::Never, 0)]
        {
            let mut attempts = Attempts::new(SECOND, Duration::MAX).with_retries(5, 2).with_moves(3);
            let further = (0..10).take_while(|_| attempts.next(verdict, Duration::ZERO, 0.5) != Next::GiveUp);
            assert_eq!(further.count(), expected, "{verdict:?}");
        }
    }

    #[test]
    fn pauses_grow_up_to_a_limit_and_differ() {
        let backoff = Backoff { first: Duration::from_millis(100), most: Duration::from_secs(1) };
        assert_eq!(backoff.pause(0, 1.0), Duration::from_millis(100));
        assert_eq!(backoff.pause(0, 0.0), Duration::from_millis(50));
        assert_eq!(backoff.pause(2, 1.0), Duration::from_millis(400));
        assert_eq!(backoff.pause(40, 1.0), Duration::from_secs(1));
    }

    #[test]
    fn a_server_says_when_in_two_ways() {
        let now = SystemTime::now();
        assert_eq!(retry_after("7", now), Some(Duration::from_secs(7)));
        let date = httpdate::fmt_http_date(now + Duration::from_secs(30));
        let asked = retry_after(&date, now).expect("a date");
        assert!((28..=30).contains(&asked.as_secs()), "{asked:?}");
        assert_eq!(retry_after("soon", now), None);
    }

    #[test]
    fn the_hourly_limit_names_the_time_when_it_ends() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_402_425_000);
        let pause = |pairs: &[(&str, &'static str)]| {
            let pairs = pairs.to_vec();
            requested_delay(|name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| *value), now)
        };
        let reset = ("ratelimit-reset", "1402425459");
        assert_eq!(pause(&[("ratelimit-remaining", "0"), reset]), Some(Duration::from_secs(459)));
        assert_eq!(pause(&[("ratelimit-remaining", "17"), reset]), None, "another limit refused");
        assert_eq!(
            pause(&[("ratelimit-remaining", "0"), reset, ("retry-after", "3")]),
            Some(Duration::from_secs(3))
        );
        assert_eq!(
            pause(&[("ratelimit-remaining", "0"), ("ratelimit-reset", "1402000000")]),
            Some(Duration::ZERO)
        );
    }
}
