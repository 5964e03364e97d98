//! Polls until a condition holds. On a timeout, the error shows what the last poll observed.

use std::fmt::{self, Display};
use std::time::{Duration, Instant};

/// Polls every 50 ms until the condition holds, and returns how long that took.
///
/// # Panics
/// The condition does not hold within the limit.
#[track_caller]
pub fn eventually<O: Observation>(what: &str, limit: Duration, check: impl FnMut() -> O) -> Duration {
    Wait::up_to(limit).until(what, check)
}

/// What one poll returns: a `bool`, or a `Result` such as that of [`equal!`](crate::equal) or [`contains`].
pub trait Observation {
    /// Success if the condition holds, otherwise what was seen instead.
    fn verdict(self) -> Result<(), String>;
}

impl Observation for bool {
    fn verdict(self) -> Result<(), String> {
        if self { Ok(()) } else { Err(String::new()) }
    }
}

impl<E: Display> Observation for Result<(), E> {
    fn verdict(self) -> Result<(), String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Compares a value with the expected value, for use as a polled condition. The error shows both values.
#[macro_export]
macro_rules! equal {
    ($seen:expr, $expected:expr $(,)?) => {
        match (&$seen, &$expected) {
            (seen, expected) if *seen == *expected => Ok(()),
            (seen, expected) => Err(format!("{seen:?} instead of {expected:?}")),
        }
    };
}

/// Checks that `text` contains `part`, for use as a polled condition. The error shows both texts.
pub fn contains(text: &str, part: &str) -> Result<(), String> {
    if text.contains(part) { Ok(()) } else { Err(format!("no {part:?} in:\n{text}")) }
}

/// A timeout and the intervals between polls.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    limit: Duration,
    shortest_pause: Duration,
    longest_pause: Duration,
    /// The divisor for backing off. Each pause is the time waited so far divided by this number, clamped between the
    /// shortest and the longest pause.
    divisor: u32,
}

impl Wait {
    /// Creates a wait that polls every 50 ms for up to `limit`.
    #[must_use]
    pub const fn up_to(limit: Duration) -> Self {
        let pause = Duration::from_millis(50);
        Self { limit, shortest_pause: pause, longest_pause: pause, divisor: 1 }
    }

    /// Sets a fixed interval of `pause` milliseconds between polls.
    #[must_use]
    pub const fn every_ms(self, pause: u64) -> Self {
        self.backing_off_ms(pause, pause, 1)
    }

    /// Makes each pause a fraction of the time waited so far. Use it if polling takes CPU time away from the work that
    /// is being waited for.
    #[must_use]
    pub const fn backing_off_ms(self, shortest: u64, longest: u64, divisor: u32) -> Self {
        let shortest_pause = Duration::from_millis(shortest);
        let longest_pause = Duration::from_millis(longest);
        Self { shortest_pause, longest_pause, divisor, ..self }
    }

    /// Polls until the condition holds, and returns how long that took.
    ///
    /// # Panics
    /// The condition does not hold within the limit.
    #[track_caller]
    pub fn until<O: Observation>(self, what: &str, check: impl FnMut() -> O) -> Duration {
        match self.try_until(what, check) {
            Ok(took) => took,
            Err(timeout) => panic!("{timeout}"),
        }
    }

    /// Polls until the condition holds, and returns an error on timeout instead of panicking.
    pub fn try_until<O: Observation>(
        self,
        what: &str,
        mut check: impl FnMut() -> O,
    ) -> Result<Duration, Timeout> {
        let began = Instant::now();
        while let Err(seen) = check().verdict() {
            std::thread::sleep(self.pause(what, began.elapsed(), &seen)?);
        }
        Ok(began.elapsed())
    }

    /// Polls until the condition holds, without blocking the runtime's other tasks.
    ///
    /// # Panics
    /// The condition does not hold within the limit.
    pub async fn until_async<O: Observation>(self, what: &str, mut check: impl AsyncFnMut() -> O) {
        let began = Instant::now();
        while let Err(seen) = check().await.verdict() {
            let pause =
                self.pause(what, began.elapsed(), &seen).unwrap_or_else(|timeout| panic!("{timeout}"));
            tokio::time::sleep(pause).await;
        }
    }

    fn pause(self, what: &str, waited: Duration, seen: &str) -> Result<Duration, Timeout> {
        if waited < self.limit {
            return Ok((waited / self.divisor).clamp(self.shortest_pause, self.longest_pause));
        }
        let label = if seen.is_empty() { "" } else { "\nlast seen: " };
        Err(Timeout { message: format!("not within {:?}: {what}{label}{seen}", self.limit) })
    }
}

/// A condition did not hold within its limit.
#[derive(Debug)]
pub struct Timeout {
    message: String,
}

impl Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Timeout {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_shows_the_last_observation() {
        let timeout = Wait::up_to(Duration::ZERO).try_until("it runs", || equal!("exited", "running"));
        let expected = "not within 0ns: it runs\nlast seen: \"exited\" instead of \"running\"";
        assert_eq!(timeout.unwrap_err().to_string(), expected);
    }

    #[tokio::test]
    async fn polling_ends_with_the_first_success() {
        let wait = Wait::up_to(Duration::from_secs(60)).every_ms(1);
        let mut answers = [false, true, false, false, true, false].into_iter();
        wait.until("the second", || answers.next().unwrap());
        wait.until_async("the fifth", async || answers.next().unwrap()).await;
        assert_eq!(answers.len(), 1);
    }

    #[test]
    fn pauses_grow_between_their_bounds() {
        let wait = Wait::up_to(Duration::from_secs(60)).backing_off_ms(100, 1000, 4);
        let pause = |waited| wait.pause("", Duration::from_secs(waited), "").unwrap().as_millis();
        assert_eq!([0, 2, 59].map(pause), [100, 500, 1000]);
    }
}
