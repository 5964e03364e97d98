//! `unzip`, for stored and deflated members. It never prompts, and writes nothing outside its directory.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgAction, Parser};
use unit_file::glob;
use zip::ZipArchive;
use zip::read::ZipFile;

use crate::named;

const SKIPPED: u8 = 1;
const FAILED: u8 = 2;
const NO_ARCHIVE: u8 = 9;
const NO_MATCH: u8 = 11;

/// List, test and extract zip archives
#[derive(Debug, Parser)]
#[command(name = "unzip", args_override_self = true)]
struct Call {
    /// Extract into this directory
    #[arg(short, value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// Overwrite files
    #[arg(short)]
    overwrite: bool,
    /// Keep files that exist, without a warning
    #[arg(short, conflicts_with = "overwrite")]
    never_overwrite: bool,
    /// Extract files without their directory paths
    #[arg(short)]
    junk_paths: bool,
    /// Do not print the names of extracted files
    #[arg(short, action = ArgAction::Count)]
    quiet: u8,
    /// List the members
    #[arg(short)]
    list: bool,
    /// Only check the members
    #[arg(short)]
    test: bool,
    /// Extract to standard output
    #[arg(short)]
    pipe: bool,
    /// Leave out the members that match these patterns
    #[arg(short = 'x', value_name = "PATTERN", num_args = 1..)]
    exclude: Vec<String>,
    /// The archive
    archive: PathBuf,
    /// Patterns that select archive members
    members: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let file = File::open(&call.archive)
        .or_else(|error| File::open(call.archive.with_added_extension("zip")).or(Err(error)));
    let archive = file.and_then(|file| ZipArchive::new(BufReader::new(file)).map_err(io::Error::from));
    let outcome = archive
        .map_err(|error| (NO_ARCHIVE, error))
        .and_then(|it| call.all(it).map_err(|error| (FAILED, error)));
    ExitCode::from(outcome.unwrap_or_else(|(code, error)| {
        if error.kind() != io::ErrorKind::BrokenPipe {
            eprintln!("unzip: {}", named(&call.archive, &error));
        }
        code
    }))
}

impl Call {
    fn all(&self, mut archive: ZipArchive<BufReader<File>>) -> io::Result<u8> {
        let mut out = io::stdout();
        let mut code = 0_u8;
        let mut count = 0;
        let mut bytes = 0_u64;
        let is_verbose = self.quiet == 0 && !self.pipe;
        if is_verbose {
            writeln!(out, "Archive:  {}", self.archive.display())?;
        }
        if self.list && self.quiet < 2 {
            writeln!(out, "  Length      Date    Time    Name\n---------  ---------- -----   ----")?;
        }
        for index in 0..archive.len() {
            let name = archive.name_for_index(index).transpose()?.unwrap_or_default().into_owned();
            let matches = |patterns: &[String]| patterns.iter().any(|pattern| glob::matches(pattern, &name));
            if matches(&self.exclude) || !self.members.is_empty() && !matches(&self.members) {
                continue;
            }
            let failed = |error: io::Error| named(Path::new(&name), &error);
            let mut member = archive.by_index(index).map_err(|error| failed(error.into()))?;
            count += 1;
            bytes = bytes.saturating_add(member.size());
            if self.list {
                let time = modified(&member).unwrap_or_default();
                writeln!(out, "{:9}  {}   {name}", member.size(), time.strftime("%F %H:%M"))?;
            } else if self.pipe {
                io::copy(&mut member, &mut out).map_err(failed)?;
            } else if self.test {
                io::copy(&mut member, &mut io::sink()).map_err(failed)?;
            } else {
                code = code.max(self.extract(&mut member).map_err(failed)?);
            }
        }
        if self.list && self.quiet < 2 {
            let plural = if count == 1 { "" } else { "s" };
            writeln!(out, "---------{0:21}-------\n{bytes:9}{0:21}{count} file{plural}", "")?;
        } else if self.test && self.quiet < 2 {
            writeln!(out, "No errors detected in compressed data of {}.", self.archive.display())?;
        }
        for pattern in self
            .members
            .iter()
            .filter(|it| !archive.file_names().flatten().any(|name| glob::matches(it, &name)))
        {
            eprintln!("caution: filename not matched:  {pattern}");
            code = NO_MATCH;
        }
        out.flush().map(|()| code)
    }

    fn extract(&self, member: &mut ZipFile<'_, impl Read>) -> io::Result<u8> {
        let name = PathBuf::from(member.name()?.as_ref());
        if name.components().any(|part| part == Component::ParentDir) {
            return Err(io::Error::other("it leads out of the directory"));
        }
        let mut parts: Vec<_> =
            name.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let file = if member.is_dir() { None } else { parts.pop() };
        let mut path = self.directory.clone().unwrap_or_else(|| ".".into());
        fs::create_dir_all(&path)?;
        let inside = path.canonicalize()?;
        if self.junk_paths {
            parts.clear();
        }
        for part in &parts {
            path.push(part);
            match path.canonicalize() {
                Ok(real) if real.starts_with(&inside) => {}
                Ok(_) => return Err(io::Error::other("a link leads out of the directory")),
                Err(_) => fs::create_dir(&path)?,
            }
        }
        let mode = member.unix_mode().map(|mode| mode & 0o777).filter(|mode| *mode != 0);
        let Some(file) = file else {
            if !parts.is_empty()
                && let Some(mode) = mode
            {
                // The owner keeps full access, because the directory's contents have yet to be extracted.
                fs::set_permissions(&path, Permissions::from_mode(mode | 0o700))?;
            }
            return Ok(0);
        };
        path.push(file);
        match path.symlink_metadata() {
            Ok(_) if self.never_overwrite => return Ok(0),
            Ok(_) if self.overwrite => fs::remove_file(&path)?,
            Ok(_) => {
                eprintln!("unzip: {} exists; -o replaces it", path.display());
                return Ok(SKIPPED);
            }
            Err(_) => {}
        }
        if self.quiet == 0 {
            writeln!(io::stdout(), "  inflating: {}", path.strip_prefix(".").unwrap_or(&path).display())?;
        }
        if member.is_symlink() {
            return symlink(io::read_to_string(member.take(4096))?, &path).map(|()| 0);
        }
        let mut out = OpenOptions::new().write(true).create_new(true).open(&path)?;
        mode.map_or(Ok(()), |mode| out.set_permissions(Permissions::from_mode(mode)))?;
        io::copy(member, &mut out)?;
        if let Some(time) =
            modified(member).and_then(|time| time.to_zoned_datetime(jiff::tz::TimeZone::system()).ok())
        {
            out.set_modified(time.timestamp().try_into().map_err(io::Error::other)?)?;
        }
        Ok(0)
    }
}

pub(crate) fn modified(member: &ZipFile<'_, impl Read>) -> Option<jiff::civil::DateTime> {
    let time = member.last_modified()?;
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(u8::cast_signed);
    jiff::civil::DateTime::new(time.year().cast_signed(), month, day, hour, minute, second, 0).ok()
}
