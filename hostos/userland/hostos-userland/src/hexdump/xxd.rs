//! `xxd`: prints the default dump format, and converts to and from plain hexadecimal.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Convert between bytes and hexadecimal digits
#[derive(Debug, Parser)]
#[command(name = "xxd", args_override_self = true)]
struct Call {
    /// Print only the hexadecimal digits
    #[arg(short)]
    plain: bool,
    /// Print bytes as the elements of a C array (standard input only)
    #[arg(short, conflicts_with = "input", overrides_with = "plain")]
    include: bool,
    /// Convert hexadecimal digits back to bytes
    #[arg(short, requires = "plain")]
    revert: bool,
    /// Use upper-case hexadecimal digits
    #[arg(short)]
    upper_case: bool,
    /// Bytes per line; with -p, 0 prints everything on one line
    #[arg(short)]
    columns: Option<u32>,
    /// Bytes in a group
    #[arg(short, default_value_t = 2)]
    group: usize,
    /// Maximum number of bytes to read
    #[arg(short, value_parser = super::size)]
    length: Option<u64>,
    /// Number of input bytes to skip
    #[arg(short, value_parser = super::size, default_value = "0")]
    skip: u64,
    /// Read this file
    input: Option<PathBuf>,
    /// Write this file
    output: Option<PathBuf>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let short = |word: OsString| match word.to_str() {
        Some(long @ ("-ps" | "-plain" | "-revert" | "-cols" | "-len" | "-seek")) => long[..2].into(),
        _ => word,
    };
    crate::with_options(args.into_iter().map(short).collect(), |call: Call| {
        let mut input = super::input(call.input.as_slice(), call.skip, call.length)?;
        let mut out =
            BufWriter::<Box<dyn Write>>::new(match call.output.as_ref().filter(|it| it.as_os_str() != "-") {
                Some(path) => Box::new(File::create(path).map_err(|error| crate::named(path, &error))?),
                None => Box::new(io::stdout()),
            });
        if call.revert { revert(&mut input, &mut out) } else { call.dump(&mut input, &mut out) }?;
        out.flush().map(|()| 0)
    })
}

impl Call {
    fn dump(&self, input: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
        let columns = match self.columns {
            Some(257..) if !self.plain => return Err(io::Error::other("a line has at most 256 bytes")),
            Some(columns @ 1..) => columns as usize,
            _ if self.plain => 30,
            _ if self.include => 12,
            _ => 16,
        };
        let group = if self.group == 0 { columns } else { self.group };
        let digits =
            |bytes: &[u8]| if self.upper_case { hex::encode_upper(bytes) } else { hex::encode(bytes) };
        let mut offset = self.skip;
        let mut separator = "";
        while let Some(block) = super::next_block(input, columns)? {
            let groups = |size, between| block.chunks(size).map(digits).collect::<Vec<_>>().join(between);
            if self.plain {
                write!(out, "{separator}{}", digits(&block))?;
                separator = if self.columns == Some(0) { "" } else { "\n" };
            } else if self.include {
                write!(out, "{separator}  0x{}", groups(1, ", 0x"))?;
                separator = ",\n";
            } else {
                let width = 2 * columns + columns.div_ceil(group);
                let text: String = block.iter().copied().map(super::printable).collect();
                write!(out, "{separator}{offset:08x}: {:width$} {text}", groups(group, " "))?;
                separator = "\n";
            }
            offset += block.len() as u64;
        }
        if offset > self.skip { writeln!(out) } else { Ok(()) }
    }
}

fn revert(input: &mut impl Read, out: &mut impl Write) -> io::Result<()> {
    let mut high = None;
    while let Some(block) = super::next_block(input, 8192)? {
        for byte in block.into_iter().filter(|byte| !byte.is_ascii_whitespace()) {
            match (high.take(), char::from(byte).to_digit(16)) {
                (Some(high), Some(low)) => out.write_all(&[(high * 16_u32 + low) as u8])?,
                (_, digit) => high = digit,
            }
        }
    }
    Ok(())
}
