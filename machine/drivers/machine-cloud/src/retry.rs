//! Computes retry delays, using exponential backoff with jitter or the delay that the server requests.

use std::time::{Duration, SystemTime};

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
