//! Durations as Go's programs read and print them: `1m30s`, `1.5h`, `500ms`. Users of etcd, fleet and Docker write
//! all of these in flags, variables and files.

use std::time::Duration;

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The text is neither a number with a unit nor `0`.
    #[error("not a duration such as 1m30s or 500ms")]
    Syntax,
    /// The duration is negative.
    #[error("a duration must not be negative")]
    Negative,
    /// The duration exceeds Go's maximum of 292 years.
    #[error("a duration must be shorter than 292 years")]
    TooLong,
}

/// Parses a duration in Go's syntax, such as `1m30s`.
///
/// # Errors
/// Fails if the text is not a duration, or the duration is negative or too long.
///
/// ```
/// use std::time::Duration;
/// assert_eq!(go_duration::parse("1m30s"), Ok(Duration::from_secs(90)));
/// assert_eq!(go_duration::parse("0"), Ok(Duration::ZERO));
/// ```
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    if text.starts_with('-') {
        return Err(ParseError::Negative);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(ParseError::Syntax);
    }
    let mut total = 0_u128;
    while !rest.is_empty() {
        let number = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or(ParseError::Syntax)?;
        let (number, after) = rest.split_at(number);
        let unit = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit);
        total += nanoseconds(number, unit)?;
        rest = after;
    }
    match u64::try_from(total) {
        Ok(total) if i64::try_from(total).is_ok() => Ok(Duration::from_nanos(total)),
        _ => Err(ParseError::TooLong),
    }
}

/// Parses a duration into signed nanoseconds, as Go represents it.
///
/// # Errors
/// Fails if the text is not a valid duration.
pub fn parse_nanos(text: &str) -> Result<i64, ParseError> {
    let (sign, magnitude) = match text.strip_prefix('-') {
        Some(rest) if rest.starts_with(['+', '-']) => return Err(ParseError::Syntax),
        Some(rest) => (-1, rest),
        None => (1, text),
    };
    Ok(sign * i64::try_from(parse(magnitude)?.as_nanos()).map_err(|_| ParseError::TooLong)?)
}

/// Formats a duration as Go does: `1h0m1.5s`, `20ms`, `0s`.
#[must_use]
pub fn format(duration: Duration) -> String {
    let decimal = |nanos: u128, digits: usize| {
        let unit = 10_u128.pow(digits as u32);
        let text = format!("{}.{:0digits$}", nanos / unit, nanos % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let minutes = duration.as_secs() / 60;
    let nanos = duration.as_nanos() % 60_000_000_000;
    match (minutes, nanos) {
        (0, 1..1_000) => format!("{nanos}ns"),
        (0, 1_000..1_000_000) => format!("{}µs", decimal(nanos, 3)),
        (0, 1_000_000..1_000_000_000) => format!("{}ms", decimal(nanos, 6)),
        (0, _) => format!("{}s", decimal(nanos, 9)),
        (1..60, _) => format!("{minutes}m{}s", decimal(nanos, 9)),
        _ => format!("{}h{}m{}s", minutes / 60, minutes % 60, decimal(nanos, 9)),
    }
}

/// Formats signed nanoseconds as a Go duration.
#[must_use]
pub fn format_nanos(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}", format(Duration::from_nanos(nanos.unsigned_abs())))
}

fn nanoseconds(number: &str, unit: &str) -> Result<u128, ParseError> {
    let unit: u128 = match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return Err(ParseError::Syntax),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return Err(ParseError::Syntax);
    }
    // `whole` contains only digits, so parsing can fail only by overflow.
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| ParseError::TooLong)? };
    let mut part = unit;
    let fraction = fraction.bytes().map(|digit| {
        part /= 10;
        u128::from(digit - b'0') * part
    });
    Ok(u128::from(whole) * unit + fraction.sum::<u128>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_go_reads_is_read() {
        let ms = |text| parse(text).map(|duration| duration.as_millis());
        assert_eq!(ms("1h30m"), Ok(5_400_000));
        assert_eq!(ms("1.5s"), Ok(1_500));
        assert_eq!(ms(".5s2ms"), Ok(502));
        assert_eq!(ms("+3m"), Ok(180_000));
        assert_eq!(parse("7µs9ns"), Ok(Duration::from_nanos(7_009)));
        assert_eq!(parse("0.1000000000000000000000001ns"), Ok(Duration::ZERO));
    }

    #[test]
    fn canonical_forms_are_printed_as_they_were_read() {
        for text in
            ["0s", "9ns", "1.05µs", "100ms", "10s", "-1.5s", "1m0s", "1h0m0.001s", "2562047h47m16.854775807s"]
        {
            assert_eq!(parse_nanos(text).map(format_nanos).as_deref(), Ok(text));
        }
        assert_eq!(parse_nanos("-+1s"), Err(ParseError::Syntax));
    }

    #[test]
    fn everything_else_is_an_error_and_no_panic() {
        for text in ["", "5", "s", ".s", "1.2.3s", "1d", "5 s", "1h x"] {
            assert_eq!(parse(text), Err(ParseError::Syntax), "{text}");
        }
        assert_eq!(parse("-1s"), Err(ParseError::Negative));
        for text in ["99999999999999999999s", "9999999999999999999h", "300000000000ms99999999h"] {
            assert_eq!(parse(text), Err(ParseError::TooLong), "{text}");
        }
    }
}
