//! `fstrim`: discards the unused blocks of a mounted filesystem.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Discard the unused blocks of a mounted filesystem
#[derive(Debug, Parser)]
#[command(name = "fstrim")]
struct Call {
    /// Print the number of discarded bytes
    #[arg(short, long)]
    verbose: bool,
    /// A directory in the filesystem
    mount_point: PathBuf,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    match hostos_stage1::trim::trim(&call.mount_point) {
        Ok(bytes) if call.verbose => println!("{}: {bytes} bytes trimmed", call.mount_point.display()),
        Ok(_) => {}
        Err(error) => return crate::failed("fstrim", &crate::named(&call.mount_point, &error).to_string()),
    }
    ExitCode::SUCCESS
}
