//! The command line that makes machines and keeps them: docker-machine's habits, none of its pains.
//!
//! Here are commands and what they print. How a machine is made is the drivers' knowledge, where it
//! is kept the store's. There is no daemon: each command looks at what is and ends.

#[macro_use]
extern crate quiet_stdout;

mod autostart;
mod cli;
mod cluster;
mod colour;
mod commands;
mod context;
mod diagnosis;
mod directories;
mod discovery;
mod drivers;
mod emulation;
mod engine;
mod failure;
mod firewall;
mod guide;
mod identity;
mod image;
mod interrupt;
mod kernel_age;
mod keys;
mod kubernetes;
mod machine;
mod misuse;
mod moved;
mod ports;
mod progress;
mod sleep;
mod socket;
mod swarm;
mod switch;
mod table;
mod watcher;
mod workstation;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

/// The definition of all commands and flags, for help pages, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    command_guide::guided(cli::Cli::command(), guide::GROUPS, guide::EXAMPLES)
}

/// Runs `rmachine` with these arguments, the first being the program's name.
#[must_use]
pub fn run(mut args: Vec<OsString>) -> ExitCode {
    let mut command = match drivers::flags::adapt(command(), &mut args) {
        Ok(command) => command,
        Err(failure) => return failure.print(),
    };
    let parsed =
        command.try_get_matches_from_mut(args).and_then(|matches| cli::Cli::from_arg_matches(&matches));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => return misuse::report(error, &mut command),
    };
    drop(command);
    if cli.global.debug {
        let subscriber =
            tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::DEBUG);
        // Set once per process; a second run in the same process keeps the first.
        let _ = subscriber.try_init();
    }
    match commands::dispatch(cli) {
        Ok(code) => code,
        Err(failure) => failure.print(),
    }
}
