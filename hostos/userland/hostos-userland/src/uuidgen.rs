//! `uuidgen`, for random UUIDs.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

/// Print a new UUID
#[derive(Debug, Parser)]
#[command(name = "uuidgen")]
struct Call {
    /// Generate a random UUID (always on)
    #[arg(short, long)]
    random: bool,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |_: Call| {
        print!("{}", std::fs::read_to_string("/proc/sys/kernel/random/uuid")?);
        Ok(0)
    })
}
