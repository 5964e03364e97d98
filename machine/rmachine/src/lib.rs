//! The command line that creates and manages machines, compatible with docker-machine's.
//!
//! This crate has the commands, their flags and their output. The commands call `machine-control` for one machine,
//! `machine-workstation` for its socket, ports and shares, and `machine-cluster` for clusters. There is no daemon: each
//! command reads the current state, acts and exits.

#[macro_use]
extern crate quiet_stdout;

mod aftermath;
mod browser;
mod cli;
mod cluster_flag;
mod colour;
mod commands;
mod current;
mod deploy;
mod driver_flags;
mod guide;
mod image;
mod kernel_age;
mod kubernetes_flags;
mod manager;
mod misuse;
mod named;
mod start;
mod swarm;
mod table;
mod version;
mod volumes;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

use crate::cluster_flag::Parsed;
pub use version::built_from;

/// Returns the definition of all commands and flags, for help pages, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    let hints = "`rmachine help --all` lists the other commands.\n\
                 `rmachine COMMAND --help` explains a command, with examples.";
    command_guide::shortened(with_all_commands(), guide::EVERYDAY).after_help(hints)
}

/// Returns the definition whose help page lists every command.
fn with_all_commands() -> clap::Command {
    command_guide::guided(cli::Cli::command(), guide::GROUPS, guide::EXAMPLES)
}

/// Runs `rmachine` with these arguments, the first being the program's name.
pub fn run(mut args: Vec<OsString>) -> ExitCode {
    if guide::asks_for_all(&args) {
        put!("{}", with_all_commands().render_help());
        return ExitCode::SUCCESS;
    }
    let mut command = match driver_flags::adapt(command(), &mut args) {
        Ok(command) => command,
        Err(failure) => return failure.print(),
    };
    let is_cluster = |matches: &ArgMatches, name: &MachineName| {
        context_of(matches).is_ok_and(|context| context.store.cluster(name).exists())
    };
    let matches = match cluster_flag::parse(&mut command, &args, is_cluster) {
        Ok(Parsed::Complete(matches)) => Ok(matches),
        Ok(Parsed::WithoutCluster(matches)) => {
            match context_of(&matches).and_then(|context| current::named_or_current(&context, None)) {
                Ok(cluster) => cluster_flag::add(&mut args, &cluster),
                Err(failure) => return failure.print(),
            }
            command.try_get_matches_from_mut(args)
        }
        Err(error) => Err(error),
    };
    let parsed =
        matches.and_then(|matches| Ok((cli::Cli::from_arg_matches(&matches)?, named::machines(&matches))));
    let (cli, names) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return misuse::report(error, &mut command),
    };
    drop(command);
    if cli.global.debug {
        let subscriber =
            tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::DEBUG);
        // The subscriber can be set only once per process, so a second run in the same process keeps the first
        // subscriber.
        let _ = subscriber.try_init();
    }
    match commands::dispatch(cli, &names) {
        Ok(code) => code,
        Err(failure) => commands::manual::with_commands(failure).print(),
    }
}

fn context_of(matches: &ArgMatches) -> Result<Context, Failure> {
    Context::new(matches.get_one::<PathBuf>("storage_path").cloned())
}
