//! Formats times, sizes and names as Docker's client does.

use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(crate) fn capitalized(word: &str) -> String {
    word.split_at_checked(1).map_or_else(String::new, |(first, rest)| first.to_uppercase() + rest)
}

/// A key that sorts `web.2` before `web.10`.
pub(crate) fn natural(name: &str) -> Vec<u8> {
    let runs = name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
    let padding = |run: &[u8]| if run[0].is_ascii_digit() { 20_usize.saturating_sub(run.len()) } else { 0 };
    runs.flat_map(|run| [vec![b'0'; padding(run)], run.to_vec()].concat()).collect()
}

/// The first 12 digits of an id.
pub(crate) fn short_id(id: &str) -> String {
    id.trim_start_matches("sha256:").chars().take(12).collect()
}

/// Shortens text to `max_width` characters, ending it with an ellipsis if it was cut.
pub(crate) fn ellipsis(text: &str, max_width: usize) -> String {
    if text.chars().count() <= max_width {
        return text.to_owned();
    }
    text.chars().take(max_width.saturating_sub(1)).chain(['…']).collect()
}

/// Formats labels such as `{"a": "b"}` as sorted `a=b` pairs.
pub(crate) fn labels(map: &Value) -> String {
    let mut pairs: Vec<String> =
        map.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}", text(value))).collect();
    pairs.sort();
    pairs.join(",")
}

pub(crate) fn size(bytes: i64) -> String {
    engine_api::size::with_precision(u64::try_from(bytes).unwrap_or(0), 3)
}

/// Formats a size with four significant digits, as used for totals.
pub(crate) fn whole_size(bytes: i64) -> String {
    engine_api::size::human(u64::try_from(bytes).unwrap_or(0))
}

pub(crate) fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

/// Formats roughly how long ago a Unix time was.
pub(crate) fn ago(created: i64) -> String {
    format!("{} ago", span(now().unix_timestamp().saturating_sub(created)))
}

fn span(seconds: i64) -> String {
    let hours = (seconds + 1800) / 3600;
    match seconds {
        ..1 => "Less than a second".into(),
        1 => "1 second".into(),
        2..60 => format!("{seconds} seconds"),
        60..120 => "About a minute".into(),
        120..3600 => format!("{} minutes", seconds / 60),
        _ => match hours {
            ..2 => "About an hour".into(),
            2..48 => format!("{hours} hours"),
            48..336 => format!("{} days", hours / 24),
            336..1440 => format!("{} weeks", hours / 24 / 7),
            1440..17_520 => format!("{} months", hours / 24 / 30),
            _ => format!("{} years", seconds / 3600 / 24 / 365),
        },
    }
}

/// A Unix time as Go prints it.
pub(crate) fn date(created: i64) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second] +0000 UTC");
    let date = OffsetDateTime::from_unix_timestamp(created).ok().and_then(|date| date.format(format).ok());
    date.unwrap_or_default()
}

/// Parses a date from the engine into a Unix time.
pub(crate) fn unix(date: &str) -> i64 {
    let format = &time::format_description::well_known::Rfc3339;
    OffsetDateTime::parse(date, format).map_or(0, OffsetDateTime::unix_timestamp)
}

/// Converts a value of `--since` or `--until` to the form that the engine expects. The value may be a duration before
/// now, a date or a Unix time.
pub(crate) fn moment(given: &str) -> Result<String, String> {
    if given.is_empty()
        || given.split('.').all(|part| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit()))
    {
        return Ok(given.to_owned());
    }
    if let Some(back) = duration(given) {
        let at = now() - back;
        return Ok(format!("{}.{:09}", at.unix_timestamp(), at.nanosecond()));
    }
    // Omitted time fields default to zero, and the time zone defaults to UTC.
    let full = match given.len() {
        10 => format!("{given}T00:00:00Z"),
        16 => format!("{given}:00Z"),
        19 => format!("{given}Z"),
        _ => given.to_owned(),
    };
    let format = &time::format_description::well_known::Rfc3339;
    let at = OffsetDateTime::parse(&full, format)
        .map_err(|_| format!("failed to parse value as time or duration: \"{given}\""))?;
    Ok(format!("{}.{:09}", at.unix_timestamp(), at.nanosecond()))
}

/// Parses a duration in Go's format: `1h30m`, `1.5s`, `10ms`.
pub(crate) fn duration(given: &str) -> Option<time::Duration> {
    go_duration::parse(given).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans() {
        for (seconds, said) in [
            (0, "Less than a second"),
            (1, "1 second"),
            (59, "59 seconds"),
            (60, "About a minute"),
            (3599, "59 minutes"),
            (3600, "About an hour"),
            (5400, "2 hours"),
            (172_800, "2 days"),
            (1_209_600, "2 weeks"),
            (5_184_000, "2 months"),
            (63_072_000, "2 years"),
        ] {
            assert_eq!(span(seconds), said, "{seconds}");
        }
    }

    #[test]
    fn moments() {
        assert_eq!(moment("1700000000").as_deref(), Ok("1700000000"));
        assert_eq!(moment("1970-01-01T00:00:05").as_deref(), Ok("5.000000000"));
        assert_eq!(moment("1970-01-02").as_deref(), Ok("86400.000000000"));
        assert!(moment("1h30m").unwrap_or_default().contains('.'));
        assert!(moment("yesterday").is_err());
        assert_eq!(duration("1h1.5s"), Some(time::Duration::seconds_f64(3601.5)));
        assert_eq!(duration("5"), None);
    }

    #[test]
    fn long_texts_are_cut() {
        assert_eq!(ellipsis("12345", 5), "12345");
        assert_eq!(ellipsis("123456", 5), "1234…");
    }
}
