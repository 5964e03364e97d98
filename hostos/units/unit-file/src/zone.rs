//! Time zones, for calendar expressions and timestamps. Times are microseconds since 1970.

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// The rules of a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    rules: TimeZone,
}

impl Zone {
    /// Coordinated Universal Time.
    pub const UTC: Self = Self { rules: TimeZone::UTC };

    /// Parses a zone file such as `/etc/localtime`. As in libc, invalid data means UTC.
    #[must_use]
    pub fn from_tzif(bytes: &[u8]) -> Self {
        TimeZone::tzif("Local", bytes).map_or(Self::UTC, |rules| Self { rules })
    }

    /// Looks up an exact name, such as `Europe/Berlin`, in the time zone database.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        // The first lookup lists the whole database, so most words should not get that far.
        let zone = name.starts_with(|c: char| c.is_ascii_uppercase()).then(|| TimeZone::get(name))?;
        zone.ok().filter(|zone| zone.iana_name() == Some(name)).map(|rules| Self { rules })
    }

    /// Parses a value of `TZ`: a zone name, or a POSIX rule such as `JST-9`.
    #[must_use]
    pub fn from_variable(value: &str) -> Option<Self> {
        let value = value.trim_start_matches(':');
        Self::named(value).or_else(|| TimeZone::posix(value).ok().map(|rules| Self { rules }))
    }

    /// Formats a time as strftime(3) does. Returns an empty string if the time is out of range.
    #[must_use]
    pub fn format(&self, format: &str, time: u64) -> String {
        let time = i64::try_from(time).ok().and_then(|time| Timestamp::from_microsecond(time).ok());
        let text = time.and_then(|time| {
            jiff::fmt::strtime::format(format, &time.to_zoned_datetime(self.rules.clone())).ok()
        });
        text.unwrap_or_default()
    }

    /// Converts `time` to local time by adding the zone's offset.
    pub(crate) fn clock_at(&self, time: i64) -> Option<i64> {
        Some(time + micros(self.rules.to_offset(Timestamp::from_microsecond(time).ok()?)))
    }

    /// Converts the local time `clock` to UTC. If a daylight saving change skips that local time, the result is empty.
    /// If the local time occurs twice, the result has both UTC times, in order.
    pub(crate) fn times_of(&self, clock: i64) -> Vec<i64> {
        let Ok(shown) = Timestamp::from_microsecond(clock) else { return Vec::new() };
        match self.rules.to_ambiguous_timestamp(Offset::UTC.to_datetime(shown)).offset() {
            AmbiguousOffset::Unambiguous { offset } => vec![clock - micros(offset)],
            AmbiguousOffset::Fold { before, after } => vec![clock - micros(before), clock - micros(after)],
            AmbiguousOffset::Gap { .. } => Vec::new(),
        }
    }
}

fn micros(offset: Offset) -> i64 {
    i64::from(offset.seconds()) * 1_000_000
}
