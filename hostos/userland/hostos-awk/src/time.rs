//! `strftime` and `mktime`, in the machine's time zone or in UTC.

use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, civil};

use crate::{Error, shown};

pub(crate) const DEFAULT_FORMAT: &str = "%a %b %e %H:%M:%S %Z %Y";

pub(crate) fn now() -> f64 {
    Timestamp::now().as_second() as f64
}

fn zone(is_utc: bool) -> TimeZone {
    if is_utc { TimeZone::fixed(jiff::tz::Offset::UTC) } else { TimeZone::system() }
}

pub(crate) fn format(format: &[u8], seconds: f64, is_utc: bool) -> Result<String, Error> {
    let config = Config::new().custom(PosixCustom::new()).lenient(true);
    Timestamp::from_second(seconds as i64)
        .and_then(|time| {
            BrokenDownTime::from(&time.to_zoned_datetime(zone(is_utc))).to_string_with_config(&config, format)
        })
        .map_err(|error| Error::Failed(format!("strftime: {error}")))
}

/// Parses the argument of `mktime`, `YEAR MONTH DAY HOUR MINUTE SECOND [DST]`, into seconds since 1970. A value that is
/// out of range carries over into the next larger unit.
pub(crate) fn parse(text: &[u8], is_utc: bool) -> Option<f64> {
    let parts: Vec<i64> =
        shown(text).split_whitespace().map_while(|part| part.parse::<i32>().ok()).map(i64::from).collect();
    let [year, month, day, hour, minute, second, ref daylight @ ..] = parts[..] else { return None };
    let january = civil::DateTime::new(year.try_into().ok()?, 1, 1, 0, 0, 0, 0).ok()?;
    let month = january.checked_add(Span::new().try_months(month - 1).ok()?).ok()?;
    let offset = SignedDuration::from_secs((((day - 1) * 24 + hour) * 60 + minute) * 60 + second);
    let zone = zone(is_utc);
    let time = zone.to_timestamp(month.checked_add(offset).ok()?).ok()?;
    let shift = match daylight.first() {
        Some(flag) if *flag >= 0 => i64::from(zone.to_offset_info(time).dst().is_dst()) - flag.signum(),
        _ => 0,
    };
    Some((time.as_second() + 3600 * shift) as f64)
}
