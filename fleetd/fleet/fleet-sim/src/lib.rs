//! Simulates many machines in one process. Agents, schedulers and the store are real; only the unit managers are fakes
//! that run no processes. The [`Figures`] measure scheduler, store and agents together.
//!
//! The simulation starts its own store (`--start kvd`) or uses an existing store. That store must be empty, because the
//! simulation writes below fleet's usual prefix.

mod alone;
mod chaos;
mod cpu;
mod fleet;
mod manager;
mod proxy;
mod scenario;
mod store;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory as _, Parser as _};

pub use alone::placements_per_second;
pub use chaos::{Chaos, Survived};
pub use scenario::{Figures, simulate};

/// Measure a fleet of simulated machines
#[derive(clap::Parser, Clone, Debug)]
#[command(name = "fleet-sim", version)]
pub struct Options {
    /// Endpoints of an empty key-value store, separated by commas
    #[arg(long, value_name = "URLS", value_delimiter = ',', default_value = "http://127.0.0.1:2379")]
    pub etcd_servers: Vec<String>,
    /// Start a three-member store for the run, using this program (kvd or etcd)
    #[arg(long, value_name = "PROGRAM", conflicts_with = "etcd_servers")]
    pub start: Option<std::path::PathBuf>,
    /// Data directory for the --start store [default: a temporary directory]
    #[arg(long, value_name = "DIR", requires = "start")]
    pub data: Option<std::path::PathBuf>,
    /// Number of machines to simulate
    #[arg(long, default_value = "1000", value_name = "N")]
    pub machines: usize,
    /// Number of units per machine
    #[arg(long, default_value = "10", value_name = "N")]
    pub units: usize,
    /// Number of units to place on 5,000 machines in the scheduler-only benchmark
    #[arg(long, default_value = "50000", value_name = "N")]
    pub alone: usize,
    /// How many units are started one by one in the full fleet
    #[arg(long, default_value = "200", value_name = "N")]
    pub single: usize,
    /// Print one JSON object
    #[arg(long)]
    pub json: bool,
    /// The processes of the store, whose CPU time is reported
    #[arg(skip)]
    pub store: Vec<u32>,
}

/// Measure a fleet of simulated machines
#[derive(clap::Parser)]
#[command(name = "fleet-sim", version)]
struct CommandLine {
    #[command(flatten)]
    options: Options,
    /// Lease TTL (fleet's `agent_ttl`); machines renew their lease four times per TTL
    #[arg(long, value_name = "SECONDS", default_value_t = fleet::TTL.as_secs(), value_parser = clap::value_parser!(u64).range(2..=120))]
    agent_ttl: u64,
}

/// The definition of the command line, for help, man pages and completions.
#[must_use]
pub fn command() -> clap::Command {
    CommandLine::command()
}

/// Runs the simulation and prints its results.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let CommandLine { options, agent_ttl } = match CommandLine::try_parse_from(args) {
        Ok(line) => line,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()) * 2);
        }
    };
    match start(&options, Duration::from_secs(agent_ttl)) {
        Ok(figures) if options.json => {
            let mut figures = serde_json::json!(figures);
            figures["placements_per_s_at_a_tenth"] = placements_per_second(500, options.alone / 10).into();
            println!("{figures}");
        }
        Ok(figures) => print!("{figures}"),
        Err(error) => {
            eprintln!("error: {error:#}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn start(options: &Options, ttl: Duration) -> anyhow::Result<Figures> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let Some(program) = &options.start else {
        return runtime.block_on(scenario::simulate_with(options, ttl));
    };
    let store = store::Store::start(program, options.data.as_deref())?;
    let etcd_servers = store.endpoints().to_vec();
    let processes = store.processes();
    let options = Options { etcd_servers, store: processes, ..options.clone() };
    runtime.block_on(scenario::simulate_with(&options, ttl))
}
