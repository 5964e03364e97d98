//! Decodes systemd's signals.

use super::wire::Message;

const UNITS: &str = "/org/freedesktop/systemd1/unit/";

/// What a signal reports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Signal {
    /// The named unit may have changed.
    Unit(String),
    /// Any unit may have changed, because the unit files were reloaded.
    All,
    /// No unit state is affected.
    Nothing,
}

/// Returns which units a signal affects.
pub(super) fn parse_signal(signal: &Message) -> Signal {
    if let Some(escaped) = signal.path.strip_prefix(UNITS) {
        return Signal::Unit(unescape(escaped));
    }
    let unit = match signal.member.as_str() {
        "JobNew" => signal.reader("uos").and_then(|mut reader| {
            let _job = reader.number()?;
            let _object = reader.text()?;
            reader.text()
        }),
        "JobRemoved" => ended(signal).map(|job| job.unit),
        "Reloading" => return Signal::All,
        // This also ignores UnitNew and UnitRemoved, which systemd sends whenever the state of a stopped unit is
        // queried.
        _ => return Signal::Nothing,
    };
    unit.map_or(Signal::All, Signal::Unit)
}

/// A job that is over.
pub(super) struct Ended {
    pub(super) job: String,
    unit: String,
    /// The job's result, which is `done` on success.
    pub(super) result: String,
}

/// Returns the job that has ended, if the signal is `JobRemoved`.
pub(super) fn job_ended(signal: &Message) -> Option<Ended> {
    (signal.member == "JobRemoved").then(|| ended(signal).ok())?
}

fn ended(signal: &Message) -> Result<Ended, super::wire::Malformed> {
    let mut reader = signal.reader("uoss")?;
    reader.number()?;
    Ok(Ended { job: reader.text()?, unit: reader.text()?, result: reader.text()? })
}

/// Decodes a unit's name from the last segment of its object path, in which `_` and two digits encode one byte.
fn unescape(path: &str) -> String {
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let [first, behind @ ..] = rest {
        let digit = |at: usize| behind.get(at).and_then(|digit| char::from(*digit).to_digit(16));
        match (*first, digit(0), digit(1)) {
            (b'_', Some(high), Some(low)) => {
                bytes.extend(u8::try_from(high * 16 + low));
                rest = &behind[2..];
            }
            _ => {
                bytes.push(*first);
                rest = behind;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_its_unit() {
        for (path, unit) in [
            ("a_401_2eservice", "a@1.service"),
            ("plain", "plain"),
            ("dev_2d_2dnull_2emount", "dev--null.mount"),
            ("odd_", "odd_"),
            ("odd_zz", "odd_zz"),
            ("s_c3_a9_2eservice", "sé.service"),
        ] {
            let signal = Message { path: format!("{UNITS}{path}"), ..Message::default() };
            assert_eq!(parse_signal(&signal), Signal::Unit(unit.to_owned()));
        }
    }
}
