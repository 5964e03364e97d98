//! jq's date functions. A time is either a number of seconds since 1970, or an array of the form `[year, month, day,
//! hour, minute, second, weekday, day of the year]`. The month and the day of the year count from 0.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

use crate::value::{Error, Outcome, Value};

pub(crate) fn now() -> Value {
    Timestamp::now().as_duration().as_secs_f64().into()
}

/// Implements `gmtime` and `localtime`.
pub(crate) fn break_down(time: &Value, zone: &TimeZone) -> Outcome {
    Ok(fields(civil(time, zone)?, time.number()?.rem_euclid(1.0)))
}

/// Implements `mktime`.
pub(crate) fn seconds(time: Value) -> Outcome {
    time.items()?;
    let zoned = civil(&time, &TimeZone::UTC)?.to_zoned_datetime(TimeZone::UTC).map_err(Error::str)?;
    Ok((zoned.timestamp().as_second() as f64).into())
}

/// Implements `strftime` and `strflocaltime`.
pub(crate) fn format(time: &Value, format: &Value, zone: TimeZone) -> Outcome {
    let zoned = civil(time, &zone)?.to_zoned_datetime(zone).map_err(Error::str)?;
    strtime::format(format.text()?, &zoned).map(Value::from).map_err(Error::str)
}

/// Implements `strptime`.
pub(crate) fn parse(text: Value, format: Value) -> Outcome {
    let parsed = strtime::parse(format.text()?, text.text()?).and_then(|parsed| parsed.to_datetime());
    parsed
        .map(|time| fields(time, 0.0))
        .map_err(|_| Error::str(format!("date {text} does not match format {format}")))
}

fn civil(time: &Value, zone: &TimeZone) -> Outcome<DateTime> {
    let Value::Array(parts) = time else {
        let instant = Timestamp::from_second(time.number()?.floor() as i64).map_err(Error::str)?;
        return Ok(zone.to_datetime(instant));
    };
    let parts = parts.iter().map(Value::number).collect::<Outcome<Vec<_>>>()?;
    let [year, month, day, hour, minute, second, ..] = parts[..] else {
        return Err(time.error("is not a broken-down time"));
    };
    DateTime::new(year as i16, (month + 1.0) as i8, day as i8, hour as i8, minute as i8, second as i8, 0)
        .map_err(Error::str)
}

fn fields(time: DateTime, fraction: f64) -> Value {
    let fields: [f64; 8] = [
        time.year().into(),
        (time.month() - 1).into(),
        time.day().into(),
        time.hour().into(),
        time.minute().into(),
        f64::from(time.second()) + fraction,
        time.weekday().to_sunday_zero_offset().into(),
        (time.day_of_year() - 1).into(),
    ];
    fields.into_iter().map(Value::from).collect()
}
