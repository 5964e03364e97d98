//! Perl's `shasum`, which install scripts call because macOS has it. When a list of checksums is verified, the length
//! of each checksum determines its algorithm.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use ring::hmac;

use crate::{open_input, openssl};

/// Print or check SHA checksums
#[derive(Debug, Parser)]
#[command(name = "shasum", version, args_override_self = true)]
struct Shasum {
    /// SHA algorithm: 1, 256, 384 or 512
    #[arg(short, long, default_value = "1", value_parser = algorithm)]
    algorithm: Algorithm,
    /// Mark the files as binary
    #[arg(short, long, conflicts_with = "text")]
    binary: bool,
    /// Mark the files as text (the default)
    #[arg(short, long)]
    text: bool,
    /// Print in BSD's format
    #[arg(long, conflicts_with = "check")]
    tag: bool,
    /// Check the sums that the files list
    #[arg(short, long)]
    check: bool,
    /// Do not print OK
    #[arg(short, long, requires = "check")]
    quiet: bool,
    /// Print no results
    #[arg(short, long, requires = "check")]
    status: bool,
    /// Warn about each malformed line
    #[arg(short, long, requires = "check")]
    warn: bool,
    /// Fail on malformed lines
    #[arg(long, requires = "check")]
    strict: bool,
    /// Skip listed files that do not exist
    #[arg(long, requires = "check")]
    ignore_missing: bool,
    #[arg(default_value = "-")]
    files: Vec<PathBuf>,
}

/// A SHA algorithm, together with the number in its name.
type Algorithm = (usize, hmac::Algorithm);

fn algorithm(number: &str) -> io::Result<Algorithm> {
    match number {
        "1" => Ok((1, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY)),
        "256" => Ok((256, hmac::HMAC_SHA256)),
        "384" => Ok((384, hmac::HMAC_SHA384)),
        "512" => Ok((512, hmac::HMAC_SHA512)),
        _ => Err(io::Error::other(format!("SHA{number} is not supported; use 1, 256, 384 or 512"))),
    }
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Shasum| {
        let mut is_good = true;
        for file in &call.files {
            is_good &= if call.check { call.check_list(file)? } else { call.print(file)? };
        }
        Ok(u8::from(!is_good))
    })
}

/// Computes a file's checksum. On an error, reports it and returns `None`.
fn sum(file: &Path, (_, algorithm): Algorithm) -> Option<String> {
    let hash =
        |input| openssl::hash(input, Some(algorithm), None).map_err(|error| crate::named(file, &error));
    open_input(file).and_then(hash).map(hex::encode).inspect_err(|error| eprintln!("shasum: {error}")).ok()
}

impl Shasum {
    fn print(&self, file: &Path) -> io::Result<bool> {
        let Some(sum) = sum(file, self.algorithm) else { return Ok(false) };
        let name = escape(file.as_os_str().as_bytes());
        let mark = if name.contains(&b'\\') { "\\" } else { "" };
        let (before, after) = match self.tag {
            true => (format!("{mark}SHA{} (", self.algorithm.0), format!(") = {sum}\n")),
            false => (format!("{mark}{sum} {}", if self.binary { '*' } else { ' ' }), "\n".to_owned()),
        };
        io::stdout().write_all(&[before.into_bytes(), name, after.into_bytes()].concat())?;
        Ok(true)
    }

    fn check_list(&self, list: &Path) -> io::Result<bool> {
        // Read first, since a line may name standard input too.
        let lines = open_input(list)?.split(b'\n').collect::<io::Result<Vec<_>>>()?;
        let mut results = Vec::new();
        let mut malformed = 0;
        for (line, number) in lines.iter().zip(1..).filter(|(line, _)| !line.starts_with(b"#")) {
            if let Some(entry) = Entry::parse(line) {
                results.extend(self.check_entry(&entry)?);
                continue;
            }
            malformed += 1;
            if self.warn {
                eprintln!("shasum: {}: {number}: improperly formatted SHA checksum line", list.display());
            }
        }
        let failed = results.iter().filter(|is_good| !**is_good).count();
        for (count, what) in [(malformed, "improperly formatted lines"), (failed, "files that did NOT match")]
        {
            if count > 0 && !self.status {
                eprintln!("shasum: WARNING: {what}: {count}");
            }
        }
        if results.is_empty() {
            eprintln!("shasum: {}: no file was verified", list.display());
            return Ok(false);
        }
        Ok(failed == 0 && (malformed == 0 || !self.strict))
    }

    /// Returns whether a file matches its checksum, or `None` if the file is skipped.
    fn check_entry(&self, entry: &Entry<'_>) -> io::Result<Option<bool>> {
        let file = Path::new(OsStr::from_bytes(&entry.name));
        if self.ignore_missing && !file.exists() {
            return Ok(None);
        }
        let (is_good, result) = match sum(file, algorithm(&entry.algorithm)?) {
            Some(sum) if sum.as_bytes().eq_ignore_ascii_case(entry.sum) => (true, ": OK\n"),
            Some(_) => (false, ": FAILED\n"),
            None => (false, ": FAILED open or read\n"),
        };
        let is_silent = self.status || (self.quiet && is_good);
        if !is_silent {
            io::stdout().write_all(&[&entry.name, result.as_bytes()].concat())?;
        }
        Ok(Some(is_good))
    }
}

/// A line of a list: `SUM  NAME`, `SUM *NAME` or `SHA256 (NAME) = SUM`.
struct Entry<'a> {
    algorithm: String,
    sum: &'a [u8],
    name: Vec<u8>,
}

impl<'a> Entry<'a> {
    fn parse(line: &'a [u8]) -> Option<Self> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line).trim_ascii_start();
        let is_escaped = line.starts_with(b"\\");
        let mut words = line[usize::from(is_escaped)..].splitn(2, u8::is_ascii_whitespace);
        let (algorithm, sum, name) = match (words.next()?, words.next()?) {
            ([b'S', b'H', b'A', number @ ..], [b'(', rest @ ..]) => {
                let end = memchr::memmem::rfind(rest, b") = ")?;
                (number.escape_ascii().to_string(), &rest[end + 4..], &rest[..end])
            }
            (sum, [b' ' | b'*', name @ ..]) => match sum.len() * 4 {
                160 => ("1".to_owned(), sum, name),
                bits @ (224 | 256 | 384 | 512) => (bits.to_string(), sum, name),
                _ => return None,
            },
            _ => return None,
        };
        let name = if is_escaped { unescape(name) } else { name.to_vec() };
        sum.iter().all(u8::is_ascii_hexdigit).then_some(Self { algorithm, sum, name })
    }
}

fn escape(name: &[u8]) -> Vec<u8> {
    let escaped = |&byte: &u8| match byte {
        b'\\' | b'\n' => byte.escape_ascii().collect(),
        _ => vec![byte],
    };
    name.iter().flat_map(escaped).collect()
}

fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        match byte {
            b'\\' => name.extend(text.split_off_first().map(|&next| if next == b'n' { b'\n' } else { next })),
            _ => name.push(byte),
        }
    }
    name
}
