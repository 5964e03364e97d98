//! The setting for how long a machine must be unused before it sleeps.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const SHORTEST: Duration = Duration::from_millis(100);

/// A duration such as `5m`, or `never`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    duration: Option<Duration>,
}

impl Delay {
    /// Returns the delay, or `None` if the machine never sleeps.
    #[must_use]
    pub fn duration(self) -> Option<Duration> {
        self.duration
    }
}

impl Default for Delay {
    fn default() -> Self {
        Self { duration: Some(Duration::from_secs(300)) }
    }
}

impl FromStr for Delay {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text == "never" {
            return Ok(Self { duration: None });
        }
        match go_duration::parse(text) {
            Ok(duration) if duration >= SHORTEST => Ok(Self { duration: Some(duration) }),
            _ => Err(format!(
                "expected `never`, or a duration of at least {}, such as 90s, 10m or 2h",
                go_duration::format(SHORTEST)
            )),
        }
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.duration.map_or_else(|| "never".to_owned(), go_duration::format))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back_and_zero_is_refused() {
        for text in ["never", "100ms", "90s\r\n", "1h30m"] {
            let delay: Delay = text.parse().unwrap();
            assert_eq!(delay.to_string().parse(), Ok(delay));
        }
        for text in ["", "0", "5", "-5m", "99ms", "off", "99999999999h"] {
            assert!(text.parse::<Delay>().is_err(), "{text}");
        }
    }
}
