//! Implements the commonly used subset of curl: HTTP and HTTPS over TCP or a unix socket, with curl's flags, messages
//! and exit codes. `wget` is a second front end to the same code.
//!
//! The client speaks only HTTP/1.1, and has no cookie files and no progress meter. Like curl, it rejects unknown flags.

mod client;
mod connect;
mod cookies;
mod error;
mod form;
mod options;
mod output;
mod proxy;
mod rc_files;
mod request;
mod retry;
mod tls;
mod transfer;
mod wget;
mod write_out;

use std::ffi::OsString;
use std::process::ExitCode;

pub use error::CurlError;
use options::Options;

/// curl's exit code for an invalid command line.
const MISUSED: u8 = 2;

/// Runs `curl`. The first argument is the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    Options::parse(args).map_or_else(|usage| misused(&usage), |options| block_on(transfer::all(&options)))
}

/// Runs `wget`. The first argument is the program's name.
pub fn run_wget(args: Vec<OsString>) -> ExitCode {
    wget::Wget::read(args).map_or_else(|usage| misused(&usage), |call| block_on(call.all()))
}

fn misused(usage: &clap::Error) -> ExitCode {
    let _ = usage.print();
    ExitCode::from(if usage.use_stderr() { MISUSED } else { 0 })
}

fn block_on(transfers: impl Future<Output = u8>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(2).build();
    let code = match runtime {
        Ok(runtime) => {
            let code = runtime.block_on(transfers);
            // A name that is still looked up must not hold the program up.
            runtime.shutdown_background();
            code
        }
        Err(error) => {
            eprintln!("curl: (2) cannot start: {error}");
            MISUSED
        }
    };
    ExitCode::from(code)
}
