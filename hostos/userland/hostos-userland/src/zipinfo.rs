//! The program `zipinfo`. Ansible parses its output to find out whether an archive is already unpacked.

use std::ffi::OsString;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use unit_file::glob;
use zip::{CompressionMethod, ZipArchive};

/// List the members of a zip archive, without heading and totals
#[derive(Debug, Parser)]
#[command(name = "zipinfo")]
struct Call {
    /// Print only file names
    #[arg(short = '1')]
    names: bool,
    /// List in the format of `ls -l` (the default)
    #[arg(short)]
    short: bool,
    /// Print times as YYYYMMDD.HHMMSS
    #[arg(short = 'T')]
    sortable: bool,
    /// Leave out the members that match these patterns
    #[arg(short = 'x', value_name = "PATTERN", num_args = 1..)]
    exclude: Vec<String>,
    /// The archive
    archive: PathBuf,
    /// Patterns of the members to list
    members: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let file = File::open(&call.archive).map_err(|error| crate::named(&call.archive, &error))?;
        let mut archive = ZipArchive::new(BufReader::new(file))?;
        for index in 0..archive.len() {
            let member = archive.by_index_raw(index)?;
            let name = member.name()?;
            let matches = |patterns: &[String]| patterns.iter().any(|pattern| glob::matches(pattern, &name));
            if matches(&call.exclude) || !call.members.is_empty() && !matches(&call.members) {
                continue;
            }
            if call.names {
                println!("{name}");
                continue;
            }
            let (kind, usual_mode) = match (member.is_dir(), member.is_symlink()) {
                (true, _) => ('d', 0o755),
                (_, true) => ('l', 0o777),
                _ => ('-', 0o644),
            };
            // Show the mode that `unzip` would give the file, whichever system wrote the archive.
            let mode =
                crate::permissions(member.unix_mode().filter(|it| it & 0o777 != 0).unwrap_or(usual_mode));
            let (major, minor) = member.version_made_by();
            let method = if member.compression() == CompressionMethod::Stored { "stor" } else { "defN" };
            let time = crate::unzip::modified(&member).unwrap_or_default();
            let time = time.strftime(if call.sortable { "%Y%m%d.%H%M%S" } else { "%y-%b-%d %H:%M" });
            println!("{kind}{mode}  {major}.{minor} unx {:8} b- {method} {time} {name}", member.size());
        }
        Ok(0)
    })
}
