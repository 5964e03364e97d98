//! Parses the times in the PAX records of a tar archive, for the engine's layers and the image's `tar`.

/// Parses a time such as `1.5` or `-1.5` into seconds and nanoseconds. The seconds are rounded down, so the nanoseconds
/// are never negative.
#[must_use]
pub fn parse(text: &[u8]) -> Option<(i64, u32)> {
    let text = str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = whole.parse().ok()?;
    let nanos: u32 = format!("{fraction:0<9.9}").parse().ok()?;
    if text.starts_with('-') && nanos > 0 {
        return Some((seconds.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some((seconds, nanos))
}

#[test]
fn a_time_before_1970_is_rounded_down() {
    assert_eq!(parse(b"1.25"), Some((1, 250_000_000)));
    assert_eq!(parse(b"-1.25"), Some((-2, 750_000_000)));
    assert_eq!(parse(format!("{}.5", i64::MIN).as_bytes()), None);
}
