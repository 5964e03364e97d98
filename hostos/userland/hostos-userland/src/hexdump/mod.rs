//! `hexdump` as in util-linux, and `xxd`.

mod format;
mod xxd;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use format::Formats;
pub(crate) use xxd::run as xxd;

/// Show bytes as numbers
#[derive(Debug, Parser)]
#[command(name = "hexdump", args_override_self = true)]
struct Call {
    /// Show bytes in hexadecimal and as characters, side by side
    #[arg(short = 'C', long)]
    canonical: bool,
    /// Show each byte in octal
    #[arg(short = 'b', long)]
    one_byte_octal: bool,
    /// Show each byte as a character
    #[arg(short = 'c', long)]
    one_byte_char: bool,
    /// Show two-byte units in decimal
    #[arg(short = 'd', long)]
    two_bytes_decimal: bool,
    /// Show two-byte units in octal
    #[arg(short = 'o', long)]
    two_bytes_octal: bool,
    /// Show two-byte units in hexadecimal
    #[arg(short = 'x', long)]
    two_bytes_hex: bool,
    /// Use this format, such as '16/1 "%02x" "\n"'
    #[arg(short = 'e', long)]
    format: Vec<String>,
    /// Maximum number of bytes to read
    #[arg(short = 'n', long, value_parser = size)]
    length: Option<u64>,
    /// Number of input bytes to skip
    #[arg(short, long, value_parser = size, default_value = "0")]
    skip: u64,
    /// Print repeated lines too
    #[arg(short = 'v', long)]
    no_squeezing: bool,
    /// Files to read [default: standard input]
    files: Vec<PathBuf>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let formats = Formats::parse(&call.formats()).map_err(io::Error::other)?;
        let mut input = input(&call.files, call.skip, call.length)?;
        let mut out = BufWriter::new(io::stdout().lock());
        let mut offset = call.skip;
        let mut previous = Vec::new();
        let mut is_squeezing = false;
        while let Some(block) = next_block(&mut input, formats.block_size)? {
            let is_repeated = !call.no_squeezing && block == previous;
            if !is_repeated {
                out.write_all(&formats.render(&block, offset))?;
            } else if !is_squeezing {
                out.write_all(b"*\n")?;
            }
            is_squeezing = is_repeated;
            offset += block.len() as u64;
            previous = block;
        }
        if offset > 0 {
            out.write_all(&formats.render_end(offset))?;
        }
        out.flush().map(|()| 0)
    })
}

impl Call {
    fn formats(&self) -> Vec<String> {
        let with_offsets = |unit: &str| [r#""%07.7_Ax\n""#.to_owned(), format!(r#""%07.7_ax " {unit} "\n""#)];
        let units = [
            (self.one_byte_octal, r#"16/1 "%03o ""#),
            (self.one_byte_char, r#"16/1 "%3_c ""#),
            (self.two_bytes_decimal, r#"8/2 "  %05u ""#),
            (self.two_bytes_octal, r#"8/2 " %06o ""#),
            (self.two_bytes_hex, r#"8/2 "   %04x ""#),
        ];
        let mut all: Vec<_> =
            units.iter().filter(|(is_chosen, _)| *is_chosen).flat_map(|(_, it)| with_offsets(it)).collect();
        if self.canonical {
            let bytes = r#""%08.8_ax  " 8/1 "%02x " "  " 8/1 "%02x ""#;
            all.extend([r#""%08.8_Ax\n""#, bytes, r#""  |" 16/1 "%_p" "|\n""#].map(String::from));
        }
        all.extend(self.format.iter().cloned());
        if all.is_empty() { with_offsets(r#"8/2 "%04x ""#).into() } else { all }
    }
}

/// Returns the files as one stream. No byte is read beyond `length`.
fn input(paths: &[PathBuf], mut skip: u64, length: Option<u64>) -> io::Result<impl Read> {
    let mut whole: Box<dyn Read> = Box::new(io::empty());
    let standard = Path::new("-");
    for path in paths.iter().map(PathBuf::as_path).chain(paths.is_empty().then_some(standard)) {
        let file = if path == standard {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let mut file = file.map_err(|error| crate::named(path, &error))?;
        let has_sought = paths.len() == 1 && file.seek(SeekFrom::Current(skip.cast_signed())).is_ok();
        if !has_sought {
            skip -= io::copy(&mut (&file).take(skip), &mut io::sink())?;
        }
        whole = Box::new(whole.chain(file));
    }
    Ok(BufReader::new(whole.take(length.unwrap_or(u64::MAX))))
}

fn next_block(input: &mut impl Read, size: usize) -> io::Result<Option<Vec<u8>>> {
    let mut block = Vec::new();
    input.take(size as u64).read_to_end(&mut block)?;
    Ok(Some(block).filter(|block| !block.is_empty()))
}

fn size(text: &str) -> Result<u64, String> {
    let size = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None if text.starts_with('0') => u64::from_str_radix(text, 8).ok(),
        None => unit_file::parse_size(&text.trim_end_matches("iB").to_uppercase()),
    };
    size.filter(|size| i64::try_from(*size).is_ok()).ok_or_else(|| "expected a number of bytes".into())
}

fn printable(byte: u8) -> char {
    if byte == b' ' || byte.is_ascii_graphic() { byte.into() } else { '.' }
}
