//! Maps signal names to signal numbers.

use engine_types::{Error, Result};

/// SIGKILL, which cannot be caught.
pub const KILL: i32 = 9;
/// SIGTERM, the default stop signal.
pub const TERM: i32 = 15;

/// Signals by their names without `SIG`.
const SIGNALS: [(&str, i32); 31] = [
    ("HUP", 1),
    ("INT", 2),
    ("QUIT", 3),
    ("ILL", 4),
    ("TRAP", 5),
    ("ABRT", 6),
    ("BUS", 7),
    ("FPE", 8),
    ("KILL", 9),
    ("USR1", 10),
    ("SEGV", 11),
    ("USR2", 12),
    ("PIPE", 13),
    ("ALRM", 14),
    ("TERM", 15),
    ("STKFLT", 16),
    ("CHLD", 17),
    ("CONT", 18),
    ("STOP", 19),
    ("TSTP", 20),
    ("TTIN", 21),
    ("TTOU", 22),
    ("URG", 23),
    ("XCPU", 24),
    ("XFSZ", 25),
    ("VTALRM", 26),
    ("PROF", 27),
    ("WINCH", 28),
    ("IO", 29),
    ("PWR", 30),
    ("SYS", 31),
];

/// Parses a signal number or name.
pub fn parse(text: &str) -> Result<i32> {
    let wrong = || Error::bad(format!("Invalid signal: {text}"));
    if let Ok(number) = text.parse::<i32>() {
        return if (1..=64).contains(&number) { Ok(number) } else { Err(wrong()) };
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some((_, number)) = SIGNALS.iter().find(|(known, _)| *known == name) {
        return Ok(*number);
    }
    match name {
        "CLD" => return Ok(17),
        "POLL" => return Ok(29),
        _ => {}
    }
    let offset = |prefix: &str| {
        name.strip_prefix(prefix).and_then(|n| if n.is_empty() { Some(0) } else { n.parse::<i32>().ok() })
    };
    match (offset("RTMIN"), offset("RTMAX")) {
        (Some(n), _) if (0..=15).contains(&n) => Ok(34 + n),
        (_, Some(n)) if (-14..=0).contains(&n) => Ok(64 + n),
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals() {
        for (text, number) in
            [("9", 9), ("KILL", 9), ("sigterm", 15), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("SIGCLD", 17)]
        {
            assert_eq!(parse(text).ok(), Some(number), "{text}");
        }
        for text in ["", "0", "65", "NOPE", "RTMIN+99", "-1"] {
            assert_eq!(parse(text).unwrap_err().message, format!("Invalid signal: {text}"));
        }
    }
}
