//! `gzip`, `gunzip` and `zcat`.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::named;

/// Compress files with gzip
#[derive(Debug, Parser)]
#[command(name = "gzip", args_override_self = true)]
struct Gzip {
    /// Unpack instead
    #[arg(short = 'd', long, visible_aliases = ["uncompress", "decompress"])]
    unpack: bool,
    /// Write to the standard output, keep the file
    #[arg(short = 'c', long, visible_alias = "to-stdout")]
    stdout: bool,
    /// Keep the file
    #[arg(short = 'k', long)]
    keep: bool,
    /// Write over what is there
    #[arg(short = 'f', long)]
    force: bool,
    /// Only check that the files are whole
    #[arg(short = 't', long)]
    test: bool,
    /// Store no name and print no warning, which is always so
    #[arg(short = 'n', long, short_alias = 'q', alias = "quiet")]
    no_name: bool,
    /// Between fast and small
    #[arg(short = '6', short_aliases = ['4', '5', '7'])]
    medium: bool,
    /// Fast
    #[arg(short = '1', long, short_aliases = ['2', '3'])]
    fast: bool,
    /// Small
    #[arg(short = '9', long, short_alias = '8')]
    best: bool,
    /// Files; none means standard input to standard output
    files: Vec<PathBuf>,
}

pub(crate) fn gzip(args: Vec<OsString>) -> ExitCode {
    zip(args, &[])
}

pub(crate) fn gunzip(args: Vec<OsString>) -> ExitCode {
    zip(args, &["-d"])
}

pub(crate) fn zcat(args: Vec<OsString>) -> ExitCode {
    zip(args, &["-d", "-c"])
}

fn zip(args: Vec<OsString>, flags: &[&str]) -> ExitCode {
    let mut words = args.into_iter();
    let name = words.next().into_iter();
    let call = match Gzip::try_parse_from(name.chain(flags.iter().map(OsString::from)).chain(words)) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let done = if call.files.is_empty() {
        copy(&call, io::stdin(), io::stdout())
    } else {
        call.files.iter().try_for_each(|file| one(&call, file).map_err(|error| named(file, &error)))
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
        Err(error) => crate::failed("gzip", &error.to_string()),
    }
}

fn one(call: &Gzip, path: &Path) -> io::Result<()> {
    if path == Path::new("-") {
        return copy(call, io::stdin(), io::stdout());
    }
    let source = File::open(path)?;
    if call.stdout || call.test {
        return copy(call, source, io::stdout());
    }
    let target = if call.unpack {
        match path.extension() {
            Some(kind) if kind == "gz" => path.with_extension(""),
            Some(kind) if kind == "tgz" => path.with_extension("tar"),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, "unknown suffix -- ignored")),
        }
    } else {
        let mut name = path.as_os_str().to_owned();
        name.push(".gz");
        PathBuf::from(name)
    };
    if target.exists() && !call.force {
        return Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "the result is there already; -f replaces it",
        ));
    }
    let permissions = source.metadata()?.permissions();
    let out = File::create(&target)?;
    let copied = copy(call, source, &out).and_then(|()| out.set_permissions(permissions));
    if let Err(error) = copied {
        let _ = fs::remove_file(&target);
        return Err(error);
    }
    if call.keep { Ok(()) } else { fs::remove_file(path) }
}

fn copy(call: &Gzip, source: impl Read, mut out: impl Write) -> io::Result<()> {
    if call.test {
        return io::copy(&mut MultiGzDecoder::new(source), &mut io::sink()).map(drop);
    }
    if call.unpack {
        io::copy(&mut MultiGzDecoder::new(source), &mut out)?;
        return out.flush();
    }
    let level = match (call.fast, call.best) {
        (true, _) => Compression::fast(),
        (_, true) => Compression::best(),
        _ => Compression::default(),
    };
    let mut encoder = GzEncoder::new(out, level);
    io::copy(&mut BufReader::new(source), &mut encoder)?;
    encoder.finish()?.flush()
}
