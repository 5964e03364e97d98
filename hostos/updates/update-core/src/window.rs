//! Maintenance windows: when a machine may restart by itself.

use std::fmt;
use std::time::Duration;

use unit_file::{Calendar, CalendarError, Zone, format_span};

/// A recurring maintenance window.
#[derive(Clone, Debug)]
pub struct Window {
    text: String,
    start: Calendar,
    length: Duration,
}

impl Window {
    /// A window that opens at each time of a calendar expression, such as `Thu 04:00`.
    pub fn new(start: &str, length: Duration) -> Result<Self, CalendarError> {
        Ok(Self { text: start.to_owned(), start: start.parse()?, length })
    }

    /// Returns whether the window is open at `now`, in seconds since 1970, on a machine that uses UTC.
    #[must_use]
    pub fn is_open(&self, now: u64) -> bool {
        self.is_open_in(now, &Zone::UTC)
    }

    /// Returns whether the window is open at `now` on a machine in the time zone `local`.
    #[must_use]
    pub fn is_open_in(&self, now: u64, local: &Zone) -> bool {
        let micros = |seconds: u64| i64::try_from(seconds.saturating_mul(1_000_000)).unwrap_or(i64::MAX);
        let earliest = now.saturating_sub(self.length.as_secs());
        self.start.next_in(micros(earliest), local).is_some_and(|opened| opened <= micros(now))
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {}", self.text, format_span(self.length, Duration::from_secs(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_reaches_into_the_next_week() {
        let sunday_23h = 1_704_668_400;
        let window = Window::new("Sun 23:00 UTC", Duration::from_secs(7200)).unwrap();
        let open = [-1, 0, 7199, 7200, 86_400, 7 * 86_400]
            .map(|offset: i64| window.is_open((sunday_23h + offset) as u64));
        assert_eq!(open, [false, true, true, false, false, true]);
    }
}
