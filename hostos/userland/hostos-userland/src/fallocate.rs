//! `fallocate -l`, with which scripts create swap files.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use rustix::fs::{FallocateFlags, fallocate};

/// Allocate the blocks of a file
#[derive(Debug, Parser)]
#[command(name = "fallocate")]
struct Call {
    /// Size in bytes; suffixes K, M, G, T (or KiB etc.) use 1024, KB etc. use 1000
    #[arg(short, long, value_parser = bytes)]
    length: u64,
    /// The file, which is created if necessary
    file: PathBuf,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&call.file);
    match file.and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, call.length)?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::failed("fallocate", &crate::named(&call.file, &error).to_string()),
    }
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = unit.to_ascii_uppercase();
    let factor = ["", "K", "M", "G", "T"].into_iter().zip(0..).find_map(|(letter, power)| {
        match unit.strip_prefix(letter)? {
            "" | "IB" => Some(1024_f64.powi(power)),
            "B" => Some(1000_f64.powi(power)),
            _ => None,
        }
    });
    let size = number.parse::<f64>().ok().zip(factor).map(|(number, factor)| (number * factor) as u64);
    size.filter(|size| *size > 0).ok_or("expected a size such as 512M")
}
