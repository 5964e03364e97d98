//! `rev` and `column -t`, which rearrange lines.

use std::ffi::OsString;
use std::io::{self, BufRead as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use posix_regex::Encoding;

/// Reverse the characters of each line
#[derive(Debug, Parser)]
#[command(name = "rev")]
struct Reverse {
    /// Files to read
    #[arg(default_value = "-")]
    files: Vec<PathBuf>,
}

/// Align the fields of lines
#[derive(Debug, Parser)]
#[command(name = "column")]
struct Column {
    /// Format the input as a table (the only supported layout)
    #[arg(short, long, required = true)]
    table: bool,
    /// Characters that separate input fields [default: any run of blanks]
    #[arg(short, long)]
    separator: Option<String>,
    /// Print this between fields
    #[arg(short, long, default_value = "  ")]
    output_separator: String,
    /// Files to read
    #[arg(default_value = "-")]
    files: Vec<PathBuf>,
}

pub(crate) fn rev(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Reverse| {
        let mut out = io::stdout().lock();
        let mut line = Vec::new();
        for file in &call.files {
            let mut input = crate::open_input(file)?;
            while input.read_until(b'\n', &mut line)? > 0 {
                let mut characters: Vec<_> = Encoding::Utf8.chars(&line).collect();
                let length = characters.len() - usize::from(line.ends_with(b"\n"));
                characters[..length].reverse();
                out.write_all(&characters.concat())?;
                line.clear();
            }
        }
        out.flush().map(|()| 0)
    })
}

pub(crate) fn column(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Column| {
        let fields = |line: &String| match &call.separator {
            Some(separators) => line.split(|c| separators.contains(c)).map(str::to_owned).collect(),
            None => line.split_whitespace().map(str::to_owned).collect(),
        };
        let mut rows = Vec::new();
        for file in &call.files {
            rows.extend(crate::read_lines(file)?.iter().map(fields));
        }
        print_table(&rows, &call.output_separator);
        Ok(0)
    })
}

pub(crate) fn print_table(rows: &[Vec<String>], separator: &str) {
    let width = |at: usize| rows.iter().filter_map(|row| Some(row.get(at)?.chars().count())).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    for row in rows {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| cell.clone() + &" ".repeat(width - cell.chars().count()));
        println!("{}", cells.collect::<Vec<_>>().join(separator).trim_end());
    }
}
