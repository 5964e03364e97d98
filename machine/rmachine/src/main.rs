//! The program `rmachine`; everything is in its library.

use std::process::ExitCode;

fn main() -> ExitCode {
    rmachine::built_from(option_env!("RMACHINE_COMMIT"));
    rmachine::run(std::env::args_os().collect())
}
