//! `gzip`, `bzip2`, `xz` and `zstd` under all their names, and the same formats for `tar`. xz can only be read.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use crate::named;

/// Compress or decompress files
///
/// Set the compression level with -1 (fastest) to -9 (smallest), or up to -19 for zstd.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct Call {
    /// Decompress
    #[arg(short = 'd', long, visible_aliases = ["uncompress", "decompress"])]
    unpack: bool,
    /// Compress, which is the default
    #[arg(short = 'z', long, conflicts_with = "unpack")]
    compress: bool,
    /// Write to standard output and keep the input file
    #[arg(short = 'c', long, visible_alias = "to-stdout")]
    stdout: bool,
    /// Write to this file, keep the input
    #[arg(short = 'o', value_name = "FILE", conflicts_with = "stdout")]
    output: Option<PathBuf>,
    /// Keep the input file (the default for zstd)
    #[arg(short = 'k', long, overrides_with = "rm")]
    keep: bool,
    /// Remove the input file (the default, except for zstd)
    #[arg(long)]
    rm: bool,
    /// Overwrite existing files
    #[arg(short = 'f', long)]
    force: bool,
    /// Only test the integrity of the compressed files
    #[arg(short = 't', long)]
    test: bool,
    /// Do not store the file name or print warnings (always on)
    #[arg(short = 'n', long, short_alias = 'q', alias = "quiet")]
    no_name: bool,
    /// Print the name of each file that is written
    #[arg(short, long)]
    verbose: bool,
    /// Ignored: only one thread is used
    #[arg(short = 'T', long, value_name = "NUMBER")]
    threads: Option<u16>,
    /// The same as -1
    #[arg(long)]
    fast: bool,
    /// The same as -9
    #[arg(long)]
    best: bool,
    #[arg(long, hide = true, value_parser = clap::value_parser!(u32).range(..20))]
    level: Option<u32>,
    /// Files to process [default: read standard input, write standard output]
    files: Vec<PathBuf>,
}

/// A compressed format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Codec {
    Gzip,
    Bzip2,
    Xz,
    Zstd,
}

impl Codec {
    pub(crate) const ALL: [Self; 4] = [Self::Gzip, Self::Bzip2, Self::Xz, Self::Zstd];

    /// Detects the format from the first bytes of a stream.
    pub(crate) fn detect(start: &[u8]) -> Option<Self> {
        let magics: [&[u8]; 4] = [b"\x1F\x8B", b"BZh", b"\xFD7zXZ", b"\x28\xB5\x2F\xFD"];
        Self::ALL.into_iter().zip(magics).find_map(|(codec, magic)| start.starts_with(magic).then_some(codec))
    }

    /// Returns the environment variables from which the reference program reads options.
    fn variables(self) -> &'static [&'static str] {
        match self {
            Self::Gzip => &["GZIP"],
            Self::Bzip2 => &["BZIP2", "BZIP"],
            Self::Xz => &[],
            Self::Zstd => &["ZSTD_CLEVEL"],
        }
    }

    /// Returns the format's file extension and its short extension for tar archives.
    fn extensions(self) -> [&'static str; 2] {
        match self {
            Self::Gzip => ["gz", "tgz"],
            Self::Bzip2 => ["bz2", "tbz2"],
            Self::Xz => ["xz", "txz"],
            Self::Zstd => ["zst", "tzst"],
        }
    }

    /// Returns the name of the decompressed file, or `None` if `path` lacks this format's extension.
    pub(crate) fn plain_name(self, path: &Path) -> Option<PathBuf> {
        let extension = path.extension()?;
        let mut plain = self.extensions().into_iter().zip(["", "tar"]);
        plain.find_map(|(own, plain)| (extension == own).then(|| path.with_extension(plain)))
    }

    pub(crate) fn decoder(self, source: impl BufRead + 'static) -> io::Result<Box<dyn Read>> {
        Ok(match self {
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(source)),
            Self::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(source)),
            Self::Xz => Box::new(lzma_rust2::XzReader::new(source, true)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(source)?),
        })
    }

    /// Fails if this format cannot be written. Call this before creating a file for [`Self::encode`].
    pub(crate) fn check_encoder(self) -> io::Result<()> {
        if self == Self::Xz { Err(no_xz_encoder()) } else { Ok(()) }
    }

    /// Calls `write`, and compresses its output.
    pub(crate) fn encode<T>(
        self,
        out: &mut dyn Write,
        level: Option<u32>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
    ) -> io::Result<T> {
        crate::words::warn_of_variables(&format!("{self:?}").to_lowercase(), self.variables());
        let up_to_nine = |default: u32| level.unwrap_or(default).clamp(1, 9);
        match self {
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::new(up_to_nine(6)));
                write(&mut encoder).and_then(|result| encoder.finish().map(|_| result))
            }
            Self::Bzip2 => {
                let mut encoder = bzip2::write::BzEncoder::new(out, bzip2::Compression::new(up_to_nine(9)));
                write(&mut encoder).and_then(|result| encoder.finish().map(|_| result))
            }
            Self::Zstd => {
                let mut encoder = zstd::Encoder::new(out, level.unwrap_or(3).cast_signed())?;
                encoder.include_checksum(true)?;
                write(&mut encoder).and_then(|result| encoder.finish().map(|_| result))
            }
            Self::Xz => Err(no_xz_encoder()),
        }
    }
}

fn no_xz_encoder() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "xz can only be decompressed here; compress with zstd or gzip")
}

/// Runs a compression program. The program's name selects the format and the direction.
pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let name = args.first().and_then(|name| Path::new(name).file_name()).unwrap_or_default();
    let name = name.to_string_lossy().into_owned();
    let mut call = match Call::try_parse_from(with_levels(args)) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let codec = match name.as_str() {
        "bzip2" | "bunzip2" | "bzcat" => Codec::Bzip2,
        "xz" | "unxz" | "xzcat" => Codec::Xz,
        "zstd" | "unzstd" | "zstdcat" => Codec::Zstd,
        _ => Codec::Gzip,
    };
    call.stdout |= name.ends_with("cat");
    call.unpack |= name.ends_with("cat") || name.contains("un") || call.test;
    if call.files.is_empty() {
        call.files.push("-".into());
    }
    if call.output.is_some() && call.files.len() > 1 {
        return crate::failed(&name, "-o takes one input");
    }
    let mut code = ExitCode::SUCCESS;
    for file in &call.files {
        match one(&call, codec, file) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return ExitCode::FAILURE,
            Err(error) => code = crate::failed(&name, &named(file, &error).to_string()),
        }
    }
    code
}

/// Rewrites arguments such as `-19` and `-9c` so that the level is a separate option.
fn with_levels(args: Vec<OsString>) -> Vec<OsString> {
    let mut words = Vec::new();
    let mut has_ended = false;
    for word in args {
        has_ended |= word == "--";
        let letters =
            if has_ended { "" } else { word.to_str().and_then(|word| word.strip_prefix('-')).unwrap_or("") };
        // Stop at a long option, or at `-T` or `-o`, whose values may contain digits.
        let (flags, rest) = letters.split_at(letters.find(['-', 'T', 'o']).unwrap_or(letters.len()));
        let (level, flags): (String, String) = flags.chars().partition(char::is_ascii_digit);
        if level.is_empty() {
            words.push(word);
            continue;
        }
        words.push(format!("--level={level}").into());
        words.extend(Some(OsString::from(format!("-{flags}{rest}"))).filter(|others| others != "-"));
    }
    words
}

fn one(call: &Call, codec: Codec, path: &Path) -> io::Result<()> {
    if !call.unpack {
        codec.check_encoder()?;
    }
    let is_standard = path == Path::new("-");
    let source = match is_standard {
        true => std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?.into(),
        false => File::open(path)?,
    };
    let target = match &call.output {
        _ if call.test => return copy(call, codec, source, io::sink()),
        Some(output) => output.clone(),
        None if call.stdout || is_standard => return copy(call, codec, source, io::stdout()),
        None if call.unpack => {
            codec.plain_name(path).ok_or_else(|| io::Error::other("unknown suffix -- ignored"))?
        }
        None => path.with_added_extension(codec.extensions()[0]),
    };
    if target.metadata().is_ok_and(|it| !it.is_file()) {
        return copy(call, codec, source, OpenOptions::new().write(true).open(&target)?);
    }
    if target.exists() && (!call.force || target.canonicalize().ok() == path.canonicalize().ok()) {
        return Err(io::Error::other(format!("{} is there already; -f replaces it", target.display())));
    }
    let original = source.metadata()?;
    let mode = if original.is_file() { 0o600 } else { 0o666 };
    let out = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&target)?;
    if let Err(error) = copy(call, codec, source, &out) {
        let _ = fs::remove_file(&target);
        return Err(error);
    }
    if original.is_file() {
        out.set_permissions(original.permissions())?;
        out.set_modified(original.modified()?)?;
    }
    if call.verbose {
        eprintln!("{}: written to {}", path.display(), target.display());
    }
    let keeps = call.keep || (codec == Codec::Zstd || call.output.is_some()) && !call.rm;
    if keeps || is_standard { Ok(()) } else { fs::remove_file(path) }
}

fn copy(call: &Call, codec: Codec, source: File, out: impl Write) -> io::Result<()> {
    const BUFFER: usize = 128 * 1024;
    let mut source = BufReader::with_capacity(BUFFER, source);
    let mut out = BufWriter::with_capacity(BUFFER, out);
    if call.unpack {
        io::copy(&mut codec.decoder(source)?, &mut out)?;
    } else {
        let level = call.level.or(call.fast.then_some(1)).or(call.best.then_some(9));
        codec.encode(&mut out, level, |encoder| io::copy(&mut source, encoder))?;
    }
    out.flush()
}
