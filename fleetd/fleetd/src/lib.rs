//! The daemon that runs units across machines. On each machine it registers the machine, runs its assigned units and
//! serves the API. While it is the leader, it also schedules for all machines.
//!
//! The daemon's parts share only the store. Each part reads what it needs from [`fleet_registry`] and keeps going when
//! the store does not answer. An outage of the store stops no unit.

// The default limit is too low for the compiler to prove that the nested futures of swarm mode are `Send`.
#![recursion_limit = "256"]

mod access;
mod agent;
mod api;
mod backups;
mod config;
mod credentials;
mod daemon;
mod departures;
mod endpoints;
mod faults;
mod file_watch;
mod floating;
mod format;
mod former_member;
mod health;
mod joining;
mod member;
mod metrics;
mod neighbours;
mod operations;
mod renewal;
mod restore;
mod revocations;
mod revoked;
mod scheduler;
mod session;
mod sign_off;
mod signer;
mod slowness;
mod swarm;
mod tick;
mod units;
mod upgrade;
mod view;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

pub use config::{Config, ConfigError, UnitManagerKind};

/// The parts of the daemon, for a simulation that puts many of them into one process.
pub mod parts {
    pub use crate::agent::Agent;
    pub use crate::member::{LeaseView, keep as keep_registered};
    pub use crate::metrics::Metrics;
    pub use crate::neighbours::Neighbours;
    pub use crate::scheduler::run as schedule;
}

/// The definition of the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    config::Cli::command()
}

/// Runs the daemon until it is signalled to end.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let cli = match config::Cli::try_parse_from(args.into_iter().map(as_here)) {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()) * 2);
        }
    };
    match start(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Translates the original fleetd's arguments `-config` and `version` to the spellings that clap expects.
fn as_here(arg: OsString) -> OsString {
    match arg.to_str() {
        Some("version" | "-version") => "--version".into(),
        Some(flag) if flag == "-config" || flag.starts_with("-config=") => format!("-{flag}").into(),
        _ => arg,
    }
}

fn start(cli: config::Cli) -> anyhow::Result<()> {
    connection_limit::raise_descriptor_limit();
    if let Some(etc) = &cli.upgrade_store_rules {
        // kv.service runs this before kvd, which must not start before a joining manager has its settings.
        if swarm_node::joining::is_pending() {
            runtime(0)?.block_on(joining::run(joining::Action::Prepare))?;
        }
        return swarm_node::rules::upgrade(etc);
    }
    if let Some(action) = cli.join {
        return runtime(0)?.block_on(joining::run(action));
    }
    if let (Some(state), Some(run), Some(kvd)) = (&cli.swarm_state, &cli.swarm_directory, &cli.swarm_kvd) {
        let directories = swarm_node::state::Directories {
            state: std::path::absolute(state)?,
            run: std::path::absolute(run)?,
        };
        return runtime(0)?.block_on(swarm::standalone::serve(directories, kvd.clone()));
    }
    if let Some((own, others)) = cli.relocate.split_first() {
        return runtime(0)?.block_on(swarm::hosted::moves::relocate(*own, others));
    }
    if let Some(action) = cli.store {
        return runtime(0)?.block_on(restore::run(action));
    }
    let config = Config::load(&cli, &|key| std::env::var(key).ok())?;
    runtime(config.verbosity)?.block_on(daemon::serve(config, cli))
}

/// Sets up the log, then the runtime.
fn runtime(verbosity: u8) -> std::io::Result<tokio::runtime::Runtime> {
    let level = if verbosity > 0 { "debug" } else { "info" };
    let wanted = std::env::var("RUST_LOG").ok().and_then(|wanted| wanted.parse::<Targets>().ok());
    let level = level.parse().unwrap_or(LevelFilter::INFO);
    let filter = wanted.unwrap_or_else(|| Targets::new().with_default(level));
    let colours = std::io::stderr().is_terminal();
    let writer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(colours);
    // A second daemon in one process (tests) keeps the first one's log.
    let _ = tracing_subscriber::registry().with(writer).with(filter).try_init();
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
}
