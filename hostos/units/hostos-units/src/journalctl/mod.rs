//! The `journalctl` applet. It reads the journal's files directly, so it works without the supervisor.

mod fields;
mod show;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use regex::{Regex, RegexBuilder};
use unit_file::{Calendar, UnitName, Zone};
use units_core::timestamp_in;

use crate::arguments::{Argument, split};
use crate::clock::wall_clock;
use crate::journal::{Cursor, Filter, Reader, Retention, Stored};
use crate::zone::LOCAL;
use fields::Fields;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Short,
    ShortFull,
    ShortIso,
    ShortPrecise,
    ShortMonotonic,
    Json,
    JsonPretty,
    Export,
    Cat,
}

impl Format {
    fn is_for_programs(self) -> bool {
        matches!(self, Self::Json | Self::JsonPretty | Self::Export)
    }
}

#[derive(Debug, Default)]
struct Call {
    dir: PathBuf,
    filter: Filter,
    format: Format,
    follow: bool,
    lines: Option<usize>,
    reverse: bool,
    quiet: bool,
    utc: bool,
    no_hostname: bool,
    list_boots: bool,
    disk_usage: bool,
    boot: Option<String>,
    no_tail: bool,
    version: bool,
    start: Option<Cursor>,
    cursor_file: Option<PathBuf>,
    show_cursor: bool,
    output_fields: Vec<String>,
    retention: Retention,
}

const TAKE_VALUE: [&str; 26] = [
    "-c",
    "--cursor",
    "--after-cursor",
    "--cursor-file",
    "--output-fields",
    "--vacuum-size",
    "--vacuum-time",
    "--vacuum-files",
    "-u",
    "--unit",
    "-n",
    "--lines",
    "-o",
    "--output",
    "-S",
    "--since",
    "-U",
    "--until",
    "-p",
    "--priority",
    "-t",
    "--identifier",
    "-D",
    "--directory",
    "-g",
    "--grep",
];

const HELP: &str = "\
journalctl [OPTION...]

  -u --unit=UNIT  -t --identifier=NAME  -k --dmesg  -b[=ID|OFFSET]  -p --priority=LEVEL
  -S --since=TIME  -U --until=TIME  -g PATTERN  _PID=N  CONTAINER_NAME=NAME
  -n --lines=N  -f --follow  -r --reverse  -q --quiet  --utc
  -o --output=short|short-full|short-iso|short-precise|short-monotonic|json|json-pretty|export|cat
  --output-fields=NAMES  -c --cursor=CURSOR  --after-cursor=CURSOR  --cursor-file=FILE  --show-cursor  --no-tail
  --vacuum-size=BYTES  --vacuum-time=AGE  --vacuum-files=N
  --list-boots  --disk-usage  -D --directory=DIR
";

/// Returns the default directory of the journal.
pub(crate) fn default_dir() -> PathBuf {
    std::env::var_os("UNITS_JOURNAL").map_or_else(|| "/var/log/journal".into(), PathBuf::from)
}

/// Runs the applet; `args[0]` is the program's name.
pub fn journalctl(args: &[OsString]) -> ExitCode {
    let call = match parse(args.get(1..).unwrap_or_default()) {
        Ok(Some(call)) => call,
        Ok(None) => {
            let _ = std::io::stdout().write_all(HELP.as_bytes());
            return ExitCode::SUCCESS;
        }
        Err(message) => {
            let _ = writeln!(std::io::stderr(), "journalctl: {message}");
            return ExitCode::FAILURE;
        }
    };
    match call.run() {
        // A broken pipe is not an error, because a reader such as `head` may exit early.
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            let _ = writeln!(std::io::stderr(), "journalctl: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

fn parse(args: &[OsString]) -> Result<Option<Call>, String> {
    let mut call = Call { dir: default_dir(), ..Call::default() };
    // -b and -n may stand without a value.
    let args: Vec<OsString> = bare_values(args);
    for argument in split(&args, &TAKE_VALUE)? {
        let (name, value) = match argument {
            Argument::Word(word) => {
                call.take_match(&word)?;
                continue;
            }
            Argument::Option(name, value) => (name, value),
        };
        let text = value.clone().unwrap_or_default();
        let invalid = || format!("Failed to parse {name} '{text}'");
        match name.as_str() {
            "-h" | "--help" => return Ok(None),
            "-u" | "--unit" => {
                let name = if unit_file::glob::is_pattern(&text) {
                    None
                } else {
                    UnitName::from_operator(&text).ok()
                };
                call.filter.units.push(name.map_or(text, |name| name.to_string()));
            }
            "-t" | "--identifier" => call.filter.identifiers.push(text),
            "-k" | "--dmesg" => {
                call.filter.kernel = true;
                call.boot.get_or_insert_default();
            }
            "-b" | "--boot" => call.boot = Some(text).filter(|text| text != "all"),
            "-p" | "--priority" => call.filter.priority = Some(priorities(&text)?),
            "-S" | "--since" => {
                call.filter.since = Some(
                    moment(&text, wall_clock(), &LOCAL)
                        .ok_or(format!("Failed to parse timestamp: {text}"))?,
                )
            }
            "-U" | "--until" => {
                call.filter.until = Some(
                    moment(&text, wall_clock(), &LOCAL)
                        .ok_or(format!("Failed to parse timestamp: {text}"))?,
                )
            }
            "-g" | "--grep" => call.filter.pattern = Some(pattern(&text)?),
            "-n" | "--lines" if text == "all" => call.lines = Some(usize::MAX),
            "-n" | "--lines" => {
                call.lines = Some(text.parse().map_err(|_| format!("Failed to parse lines '{text}'"))?)
            }
            "-f" | "--follow" => call.follow = true,
            "--no-tail" => call.no_tail = true,
            "--version" => call.version = true,
            "-c" | "--cursor" => call.start = Some(text.parse()?),
            "--after-cursor" => call.start = Some(text.parse().map(Cursor::behind)?),
            "--cursor-file" => call.cursor_file = Some(text.into()),
            "--show-cursor" => call.show_cursor = true,
            "--output-fields" => call.output_fields.extend(text.split(',').map(str::to_owned)),
            "--vacuum-size" => call.retention.bytes = Some(unit_file::parse_size(&text).ok_or_else(invalid)?),
            "--vacuum-files" => call.retention.files = Some(text.parse().map_err(|_| invalid())?),
            "--vacuum-time" => match unit_file::parse_span(&text, Duration::from_secs(1)) {
                Some(unit_file::TimeSpan::Finite(age)) => call.retention.age = Some(age),
                _ => return Err(invalid()),
            },
            "-r" | "--reverse" => call.reverse = true,
            "-e" | "--pager-end" => call.lines = call.lines.or(Some(1000)),
            "-q" | "--quiet" => call.quiet = true,
            "-o" | "--output" => {
                call.format = match text.as_str() {
                    "short" => Format::Short,
                    "short-full" => Format::ShortFull,
                    "short-precise" => Format::ShortPrecise,
                    "short-iso" => Format::ShortIso,
                    "short-monotonic" => Format::ShortMonotonic,
                    "json" => Format::Json,
                    "json-pretty" => Format::JsonPretty,
                    "export" => Format::Export,
                    "cat" => Format::Cat,
                    _ => return Err(format!("Unknown output format '{text}'.")),
                };
            }
            "-D" | "--directory" => call.dir = text.into(),
            "--no-hostname" => call.no_hostname = true,
            "--utc" => call.utc = true,
            "--list-boots" => call.list_boots = true,
            "--disk-usage" => call.disk_usage = true,
            "--no-pager" | "-a" | "--all" | "-x" | "--catalog" | "-l" | "--full" | "-m" | "--merge"
            | "--system" => {}
            other => return Err(format!("unrecognized option '{other}'")),
        }
    }
    if call.reverse && (call.start.is_some() || call.cursor_file.is_some()) {
        return Err("--reverse cannot be combined with a cursor".into());
    }
    if !call.output_fields.is_empty() && !call.format.is_for_programs() {
        return Err("--output-fields needs -o json, json-pretty or export".into());
    }
    Ok(Some(call))
}

/// Fills in optional values: `-n` without a number means 10, and `-b` takes an ID or offset only if one follows.
fn bare_values(args: &[OsString]) -> Vec<OsString> {
    let mut out: Vec<OsString> = Vec::new();
    let mut index = 0;
    while index < args.len() {
        let text = args[index].to_string_lossy().into_owned();
        let next = args.get(index + 1).map(|next| next.to_string_lossy().into_owned());
        let looks_like_number = |next: &String| {
            next == "all" || next.trim_start_matches(['+', '-']).chars().all(|c| c.is_ascii_digit())
        };
        match text.as_str() {
            "-n" | "--lines" if !next.as_ref().is_some_and(|n| looks_like_number(n) && !n.is_empty()) => {
                out.push("-n10".into())
            }
            "-b" | "--boot" => {
                let value = next.filter(|next| {
                    looks_like_number(next)
                        || (next.len() == 32 && next.chars().all(|c| c.is_ascii_hexdigit()))
                });
                index += usize::from(value.is_some());
                out.push(format!("--boot={}", value.unwrap_or_default()).into());
            }
            _ => out.push(args[index].clone()),
        }
        index += 1;
    }
    out
}

impl Call {
    /// Adds a `FIELD=value` argument to the filter.
    fn take_match(&mut self, word: &str) -> Result<(), String> {
        match word.split_once('=') {
            Some(("_SYSTEMD_UNIT" | "UNIT", value)) => self.filter.units.push(value.to_owned()),
            Some(("SYSLOG_IDENTIFIER", value)) => self.filter.identifiers.push(value.to_owned()),
            Some(("_PID", value)) => {
                self.filter.pid = Some(value.parse().map_err(|_| format!("Failed to add match '{word}'"))?);
            }
            Some(("_BOOT_ID", value)) => self.boot = Some(value.to_owned()),
            Some(("PRIORITY", value)) => {
                self.filter.priority = Some(priorities(&format!("{value}..{value}"))?);
            }
            Some((name, value)) if name != "MESSAGE" && crate::journal::native::is_field_name(name) => {
                self.filter.fields.entry(name.to_owned()).or_default().push(value.to_owned());
            }
            _ => {
                return Err(format!(
                    "Failed to add match '{word}': known are _SYSTEMD_UNIT, SYSLOG_IDENTIFIER, _PID, _BOOT_ID, PRIORITY and the fields that programs send, such as CONTAINER_NAME"
                ));
            }
        }
        Ok(())
    }

    fn run(mut self) -> std::io::Result<()> {
        if self.version {
            // Log shippers read the second word as systemd's version, and choose their options accordingly.
            return writeln!(
                std::io::stdout(),
                "systemd 252 (compatible; rmachine {})",
                env!("CARGO_PKG_VERSION")
            );
        }
        self.check_rights()?;
        if self.retention != Retention::default() {
            let freed = self.retention.apply(&self.dir)? as f64 / 1_048_576.0;
            if !self.quiet {
                eprintln!(
                    "Vacuuming done, freed {freed:.1}M of archived journals from {}.",
                    self.dir.display()
                );
            }
            return Ok(());
        }
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        if self.list_boots {
            let boots = Reader::new(&self.dir).boots();
            for (index, (boot, first, last)) in boots.iter().enumerate() {
                let offset = index.cast_signed() - boots.len().cast_signed() + 1;
                let first = timestamp_in(*first, &self.zone());
                let last = timestamp_in(*last, &self.zone());
                writeln!(out, "{offset:>3} {boot} {first}\u{2014}{last}")?;
            }
            return out.flush();
        }
        if self.disk_usage {
            let entries = std::fs::read_dir(&self.dir)?.flatten();
            let total: u64 = entries.filter_map(|entry| entry.metadata().ok()).map(|meta| meta.len()).sum();
            writeln!(out, "Journal takes up {:.1}M in the file system.", total as f64 / 1_048_576.0)?;
            return out.flush();
        }
        if let Some(boot) = &self.boot {
            self.filter.boot = Some(self.find_boot(boot)?);
        }
        self.show(&mut out)
    }

    /// Fails if the caller may not read the journal, which would otherwise appear empty.
    fn check_rights(&self) -> std::io::Result<()> {
        match crate::journal::check_access(&self.dir) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                let hint =
                    "only root and members of group 'systemd-journal' may read it: use sudo, or add the user";
                let message = format!("No journal files were opened due to insufficient permissions; {hint}");
                Err(std::io::Error::new(error.kind(), message))
            }
            // A directory that the user specified must exist. The default directory may be missing if nothing has been
            // logged yet.
            Err(error) if self.dir != default_dir() => Err(std::io::Error::new(
                error.kind(),
                format!("could not open {}: {error}", self.dir.display()),
            )),
            _ => Ok(()),
        }
    }

    /// Resolves a boot ID or an offset (0 is the current boot, -1 the previous boot). Defaults to the current boot.
    fn find_boot(&self, text: &str) -> std::io::Result<String> {
        if text.len() == 32 {
            return Ok(text.to_owned());
        }
        let offset: isize = if text.is_empty() { 0 } else { text.parse().map_err(std::io::Error::other)? };
        if offset == 0 {
            return Ok(crate::host::boot_id());
        }
        let boots = Reader::new(&self.dir).boots();
        let index = if offset > 0 { offset - 1 } else { boots.len().cast_signed() - 1 + offset };
        let found = usize::try_from(index).ok().and_then(|index| boots.get(index));
        found
            .map(|(boot, _, _)| boot.clone())
            .ok_or_else(|| std::io::Error::other(format!("no boot {offset} in the journal")))
    }

    fn zone(&self) -> Zone {
        if self.utc { Zone::UTC } else { LOCAL.clone() }
    }

    fn render(&self, stored: &Stored, host: &str) -> Vec<u8> {
        let fields = || Fields::of(stored, host, &self.output_fields);
        let entry = &stored.entry;
        let zone = self.zone();
        let host = if self.no_hostname { "" } else { host };
        let text = match self.format {
            Format::Short => short(stored, host, &zone),
            Format::ShortFull => line(&timestamp_in(entry.realtime, &zone), stored, host),
            Format::ShortPrecise => line(&zone.format("%b %d %H:%M:%S%.6f", entry.realtime), stored, host),
            Format::Cat => format!("{}\n", entry.message),
            Format::Json => format!("{}\n", fields().json()),
            Format::JsonPretty => format!("{:#}\n", fields().json()),
            Format::Export => return fields().export(),
            Format::ShortIso => line(&zone.format("%Y-%m-%dT%H:%M:%S%z", entry.realtime), stored, host),
            Format::ShortMonotonic => {
                let stamp =
                    format!("[{:>5}.{:06}]", entry.monotonic / 1_000_000, entry.monotonic % 1_000_000);
                line(&stamp, stored, host)
            }
        };
        text.into_bytes()
    }
}

/// Formats a record as `Nov 21 23:18:30 host sh[7]: message`.
pub(crate) fn short(stored: &Stored, host: &str, zone: &Zone) -> String {
    line(&zone.format("%b %d %H:%M:%S", stored.entry.realtime), stored, host)
}

fn line(stamp: &str, stored: &Stored, host: &str) -> String {
    let entry = &stored.entry;
    let pid = if entry.pid == 0 { String::new() } else { format!("[{}]", entry.pid) };
    let gap = if host.is_empty() { "" } else { " " };
    format!("{stamp}{gap}{host} {}{pid}: {}\n", entry.identifier, entry.message)
}

/// Compiles a search pattern. A pattern without capital letters is case-insensitive.
fn pattern(text: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(text).case_insensitive(!text.contains(char::is_uppercase)).build();
    built.map_err(|error| format!("Bad pattern \"{text}\": {error}"))
}

fn priorities(text: &str) -> Result<(u8, u8), String> {
    const NAMES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
    let one = |text: &str| {
        let by_name = NAMES.iter().position(|name| *name == text).and_then(|index| u8::try_from(index).ok());
        by_name
            .or_else(|| text.parse().ok().filter(|level| *level < 8))
            .ok_or(format!("Unknown log level {text}"))
    };
    match text.split_once("..") {
        Some((from, to)) => Ok((one(from)?.min(one(to)?), one(from)?.max(one(to)?))),
        None => Ok((0, one(text)?)),
    }
}

/// Parses a time such as `2026-11-21 23:18:30`, `2026-11-21`, `23:18`, `yesterday`, `today`, `now`, `-1h`, `1 hour ago`
/// or `@SECONDS`. The time is in `zone`, unless `UTC` or a zone name follows.
fn moment(text: &str, now: u64, zone: &Zone) -> Option<u64> {
    let text = text.trim();
    if let Some((rest, name)) = text.rsplit_once(' ').or_else(|| Some((text.strip_suffix('Z')?, "UTC")))
        && let Some(named) = if name == "UTC" { Some(Zone::UTC) } else { Zone::named(name) }
    {
        return moment(rest, now, &named);
    }
    let first = |calendar: &str, after: u64| {
        let at = calendar.parse::<Calendar>().ok()?.next_in(i64::try_from(after).ok()?, zone)?;
        u64::try_from(at).ok()
    };
    // Finds the first minute of a day. That is not 00:00 if a daylight saving change skips midnight.
    let day_of = |time: u64| first(&zone.format("%Y-%m-%d *:*", time), 0);
    let half_a_day = 43_200_000_000;
    match text {
        "now" => return Some(now),
        "today" => return day_of(now),
        "yesterday" => return day_of(day_of(now)?.checked_sub(half_a_day)?),
        "tomorrow" => return day_of(day_of(now)? + 3 * half_a_day),
        _ => {}
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse::<u64>().ok()?.checked_mul(1_000_000);
    }
    let span = |text: &str| match unit_file::parse_span(text, Duration::from_secs(1))? {
        unit_file::TimeSpan::Finite(span) => u64::try_from(span.as_micros()).ok(),
        unit_file::TimeSpan::Infinite => None,
    };
    if let Some(back) = text.strip_suffix(" ago").or_else(|| text.strip_prefix('-')) {
        return Some(now.saturating_sub(span(back)?));
    }
    if let Some(ahead) = text.strip_prefix('+') {
        return Some(now.saturating_add(span(ahead)?));
    }
    // Complete the text to a calendar expression. A date alone means the start of that day, and a time alone means that
    // time today.
    match (text.contains('-'), text.contains(':')) {
        (true, true) if text.starts_with(|c: char| c.is_ascii_digit()) => {
            first(&text.replacen('T', " ", 1), 0)
        }
        (true, true) => first(text, 0),
        (true, false) => first(&format!("{text} *:*"), 0),
        (false, true) => first(&format!("{} {text}", zone.format("%Y-%m-%d", now)), 0),
        (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_local() {
        // 2026-11-22 08:18:30 in Tokyo.
        let now = 1_795_303_110_000_000;
        let tokyo = Zone::named("Asia/Tokyo").expect("a zone");
        let shown = |text| Zone::UTC.format("%d %H:%M", moment(text, now, &tokyo).expect(text));
        assert_eq!(
            ["today", "yesterday", "tomorrow", "2026-11-22"].map(shown),
            ["21 15:00", "20 15:00", "22 15:00", "21 15:00"]
        );
        assert_eq!(["08:00", "2026-11-22T08:00", "Sun 2026-11-22 08:00"].map(shown), ["21 23:00"; 3]);
        assert_eq!(
            ["08:00 UTC", "2026-11-21T08:00Z", "2026-11-21 09:00 Europe/Berlin"].map(shown),
            ["21 08:00"; 3]
        );
    }

    #[test]
    fn moments() {
        let moment = |text| moment(text, wall_clock(), &Zone::UTC);
        assert_eq!(moment("2026-11-21 23:18:30"), Some(1_795_303_110_000_000));
        assert_eq!(moment("2026-11-21"), Some(1_795_219_200_000_000));
        assert_eq!(moment("@5"), Some(5_000_000));
        assert!(moment("1 hour ago").expect("valid") < wall_clock() - 3_599_000_000);
        assert!(moment("-5min").expect("valid") > wall_clock() - 301_000_000);
        assert_eq!((moment("soon"), moment("")), (None, None));
        assert_eq!(priorities("err"), Ok((0, 3)));
        assert_eq!(priorities("info..err"), Ok((3, 6)));
    }

    #[test]
    fn options_without_values() {
        let call = |args: &[&str]| {
            parse(&args.iter().map(OsString::from).collect::<Vec<_>>()).expect("valid").expect("a call")
        };
        assert_eq!(call(&["-n", "-u", "a"]).lines, Some(10));
        assert_eq!(call(&["-n", "3", "-f"]).lines, Some(3));
        assert_eq!(call(&["-b", "-u", "a"]).boot.as_deref(), Some(""));
        assert_eq!(call(&["-b", "-1"]).boot.as_deref(), Some("-1"));
        assert_eq!(call(&["-u", "a", "-u", "b.timer"]).filter.units, ["a.service", "b.timer"]);
        assert_eq!(call(&["-u", "my.app", "-u", "web@*"]).filter.units, ["my.app.service", "web@*"]);
        assert_eq!(call(&["-f", "-n", "all"]).lines, Some(usize::MAX));
        let matches =
            |pattern, text| call(&["--grep", pattern]).filter.pattern.expect("given").is_match(text);
        assert!(matches("error|fail", "Failed") && !matches("Error", "error"));
    }
}
