//! The entry point of the standalone client. All logic is in the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    engine_cli::run(std::env::args_os().collect())
}
