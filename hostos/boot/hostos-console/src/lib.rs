//! Ways into a machine besides ssh: the login on a console (`agetty`), and a debugging container (`toolbox`).
//!
//! Neither runs on an idle machine: PID 1 starts the login when Enter is pressed on a console.

mod getty;
mod password;
mod terminal;
mod toolbox;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser as _;

/// The program `agetty`: asks for a name and a password on a terminal, and becomes that user's shell.
pub fn agetty(args: Vec<OsString>) -> ExitCode {
    finish("agetty", getty::run(&getty::Options::parse_from(args)))
}

/// The program `toolbox`: runs a shell or a command in a privileged container.
pub fn toolbox(args: Vec<OsString>) -> ExitCode {
    finish("toolbox", toolbox::run(toolbox::Options::parse_from(args)))
}

fn finish(program: &str, result: anyhow::Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|error| {
        eprintln!("{program}: {error:#}");
        ExitCode::FAILURE
    })
}
