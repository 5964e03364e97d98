//! Finds the machine's time zone or the zone that `TZ` names, and formats times in it.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use jiff::Timestamp;
use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::tz::TimeZone;

/// The symlink that selects the machine's time zone. It points to a file in [`ZONES`], as systemd requires.
const LOCAL: &str = "/etc/localtime";

/// The directory that holds one file for each known time zone.
const ZONES: &str = "/usr/share/zoneinfo";

/// glibc's default daylight saving rule, for a `TZ` that has none.
const USUAL_RULE: &str = ",M3.2.0,M11.1.0";

/// Returns the zone that `tz` (the value of `TZ`) names, or else the machine's zone. An unreadable zone means UTC.
#[must_use]
pub fn of(tz: Option<&str>) -> TimeZone {
    let found = match tz.map(|tz| tz.trim_start_matches(':')) {
        None => read(Path::new(LOCAL)),
        Some("") => None,
        Some(path) if path.starts_with('/') => read(Path::new(path)),
        Some(name) => {
            TimeZone::get(name).or_else(|_| TimeZone::posix(with_rule(name).as_deref().unwrap_or(name))).ok()
        }
    };
    found.unwrap_or(TimeZone::UTC)
}

fn read(path: &Path) -> Option<TimeZone> {
    TimeZone::tzif("Local", &fs::read(path).ok()?).ok()
}

/// Formats a time as strftime(3) does in the C locale. An invalid format is returned unchanged.
#[must_use]
pub fn strftime(format: &str, second: i64, zone: &TimeZone) -> String {
    let Ok(time) = Timestamp::from_second(second) else { return format.to_owned() };
    let config = Config::new().custom(PosixCustom::new()).lenient(true);
    let time = BrokenDownTime::from(&time.to_zoned_datetime(zone.clone()));
    time.to_string_with_config(&config, format).unwrap_or_else(|_| format.to_owned())
}

/// Appends the default daylight saving rule to a value such as `CET-1CEST`. Returns `None` if `tz` needs no rule.
#[must_use]
pub fn with_rule(tz: &str) -> Option<String> {
    let rest = offset(name(tz)?)?;
    let summer = name(rest)?;
    let end = offset(summer).unwrap_or(summer);
    end.is_empty().then(|| format!("{tz}{USUAL_RULE}"))
}

/// Skips a zone abbreviation (three or more letters, or text in angle brackets) and returns the rest.
fn name(text: &str) -> Option<&str> {
    if let Some(quoted) = text.strip_prefix('<') {
        return quoted.split_once('>').map(|(_, rest)| rest);
    }
    let end = text.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(text.len());
    (end >= 3).then(|| &text[end..])
}

/// Skips an offset such as `-1` or `+05:30` and returns the rest.
fn offset(text: &str) -> Option<&str> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let end = digits.find(|c: char| !c.is_ascii_digit() && c != ':').unwrap_or(digits.len());
    (end > 0).then(|| &digits[end..])
}

/// Returns whether the time zone database has a zone of this name. Some zone names, such as `EST5EDT`, look like a
/// POSIX `TZ` rule but have a full history in the database.
pub(crate) fn is_known(name: &str) -> bool {
    Path::new(ZONES).join(name).is_file()
}

/// Returns the name of the machine's zone, such as `Europe/Berlin`.
#[must_use]
pub fn local_name() -> String {
    let target = fs::read_link(LOCAL).unwrap_or_default();
    let target = target.to_string_lossy();
    let name = target.split_once("zoneinfo/").map(|(_, name)| name.to_owned());
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| "UTC".to_owned())
}

/// Every zone's name, sorted.
pub(crate) fn names() -> Vec<String> {
    let mut names = Vec::new();
    let mut todo = vec![Path::new(ZONES).to_owned()];
    while let Some(dir) = todo.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = path.strip_prefix(ZONES).unwrap_or(&path).to_string_lossy().into_owned();
            if path.is_dir() {
                todo.push(path);
            } else if name.starts_with(|c: char| c.is_ascii_uppercase()) && !name.contains('.') {
                names.push(name);
            }
        }
    }
    names.sort();
    names
}

/// Makes `name` the machine's zone.
pub(crate) fn choose(name: &str) -> io::Result<()> {
    let plain =
        !name.starts_with('/') && !name.split('/').any(|part| part.is_empty() || part.starts_with('.'));
    if !plain || read(&Path::new(ZONES).join(name)).is_none() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "there is no such zone: see `timedatectl list-timezones`",
        ));
    }
    let fresh = format!("{LOCAL}.new");
    let _ = fs::remove_file(&fresh);
    symlink(format!("../usr/share/zoneinfo/{name}"), &fresh)?;
    fs::rename(&fresh, LOCAL)?;
    fs::write("/etc/timezone", format!("{name}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summer_time_without_a_rule_gets_the_usual_one() {
        assert_eq!(with_rule("CET-1CEST").as_deref(), Some("CET-1CEST,M3.2.0,M11.1.0"));
        assert_eq!(with_rule("<-03>3<-02>2").as_deref(), Some("<-03>3<-02>2,M3.2.0,M11.1.0"));
        for whole in ["UTC", "UTC0", "CET-1", "CET-1CEST,M3.5.0,M10.5.0/3", "Europe/Berlin", "", "GMT+5:30"] {
            assert_eq!(with_rule(whole), None, "{whole}");
        }
    }

    #[test]
    fn times_are_written_as_by_glibc() {
        let time = |tz, format| strftime(format, 1_000_000_000, &of(Some(tz)));
        assert_eq!(time("UTC0", "%F %T %Z"), "2001-09-09 01:46:40 UTC");
        assert_eq!(time("CET-1CEST", "%H:%M %Z %z"), "03:46 CEST +0200");
        assert_eq!(time("", "%c|%x|%X"), "Sun Sep  9 01:46:40 2001|09/09/01|01:46:40");
        assert_eq!(time("No/Such", "%H"), "01");
    }
}
