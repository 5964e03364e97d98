//! A load generator for any server that implements etcd's v3 API, such as kvd or etcd.
//!
//! Each workload runs for a set time with a set number of concurrent clients, and its [`Figures`] are printed as one
//! line of JSON. The client shares the machine with the server, so only alternating runs are comparable. If no workload
//! is named, [`compare`] runs both servers in turn, with one member and with three, and prints a table. `soak`, `large`
//! and `watchers` stress a single server program to find failures.

mod compare;
mod figures;
mod floor;
mod kubernetes;
mod large;
mod load;
mod scale;
mod servers;
mod soak;
mod table;
mod watchers;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use clap::{CommandFactory as _, Parser, Subcommand};

pub use compare::{CompareError, Plan, Row, compare};
pub use figures::Figures;
pub use load::{Load, LoadError, drive};
pub use servers::ServersError;
pub use soak::{Outcome, Soak, SoakError, soak};

// Names of earlier releases.
#[doc(hidden)]
pub use soak::{Soak as Siege, SoakError as SiegeError, soak as siege};

/// The error type of the benchmarks that only the command line runs.
type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Benchmark etcd or kvd and print the results on one line
#[derive(Parser)]
#[command(name = "kv-bench")]
struct Args {
    /// Endpoints, comma separated
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    endpoints: String,
    /// Number of connections, spread evenly over the endpoints
    #[arg(long, default_value_t = 16)]
    conns: usize,
    /// Print the comparison as one JSON object
    #[arg(long)]
    json: bool,
    /// Compare only writes to a three-member cluster
    #[arg(long)]
    writes: bool,
    /// Compare only the Kubernetes API server workload; can be combined with --writes
    #[arg(long)]
    kubernetes: bool,
    /// Number of rounds in the comparison
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds to run each workload in the comparison
    #[arg(long, default_value_t = 3.0)]
    secs: f64,
    /// Number of keys in the comparison's memory and restart test; 0 skips the test
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Path of the etcd binary
    #[arg(long, alias = "elder", default_value = "etcd", overrides_with = "etcd")]
    etcd: String,
    /// Path of the kvd binary [default: kvd in the same directory as kv-bench]
    #[arg(long)]
    ours: Option<String>,
    #[command(subcommand)]
    load: Option<Kind>,
}

#[derive(Subcommand)]
enum Kind {
    /// Write 256-byte values to random keys
    Put {
        #[arg(long, default_value_t = 1)]
        clients: usize,
        #[arg(long, default_value_t = 5.0)]
        secs: f64,
    },
    /// Read random keys; run put first
    Get {
        #[arg(long, default_value_t = 64)]
        clients: usize,
        #[arg(long, default_value_t = 5.0)]
        secs: f64,
        #[arg(long)]
        serializable: bool,
    },
    /// Send lease keep-alives, with one lease per client
    Lease {
        #[arg(long, default_value_t = 64)]
        clients: usize,
        #[arg(long, default_value_t = 5.0)]
        secs: f64,
    },
    /// Watch one key, and measure the time until each put reaches the last watcher
    Watch {
        #[arg(long, default_value_t = 1000)]
        clients: usize,
        #[arg(long, default_value_t = 5.0)]
        secs: f64,
    },
    /// Write distinct keys with 64-byte values, 100 per transaction
    Fill {
        #[arg(long, default_value_t = 1_000_000)]
        keys: usize,
    },
    /// Soak-test three kvd members with steady 1 KiB writes
    ///
    /// Fails if a member goes down, or if the members' data differs afterwards.
    #[command(alias = "siege")]
    Soak {
        #[arg(long, default_value_t = 600)]
        secs: u64,
        /// Maximum number of writes per second
        #[arg(long, default_value_t = 16_000)]
        rate: u64,
        #[arg(long, default_value_t = 256)]
        clients: u64,
    },
    /// Fill a kvd, then test restart, backup, defrag and adding a member under writes
    Large {
        /// Gigabytes of data; needs three times as much disk space
        #[arg(long, default_value_t = 8.0)]
        gigabytes: f64,
    },
    /// Watch one key on three kvd members; fail if a watcher misses an event
    Watchers {
        #[arg(long, default_value_t = 10_000)]
        clients: usize,
    },
}

/// Returns the command-line definition, for generating help.
#[must_use]
pub fn command() -> clap::Command {
    Args::command()
}

/// Runs `kv-bench` with these arguments.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let args = match Args::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => error.exit(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime.map_err(AnyError::from).and_then(|runtime| runtime.block_on(perform(&args))) {
        Ok(()) => {
            let _ = std::fs::remove_dir_all(scratch());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            // A soak test that failed leaves the members' data to be compared.
            if !matches!(args.load, Some(Kind::Soak { .. })) {
                keep_only_logs();
            }
            ExitCode::FAILURE
        }
    }
}

async fn perform(args: &Args) -> Result<(), AnyError> {
    let program = args.ours.clone().unwrap_or_else(beside);
    let load = async |load: Load, clients: usize, secs: f64| {
        let endpoints: Vec<String> = args.endpoints.split(',').map(str::to_owned).collect();
        let figures = drive(&endpoints, args.conns, load, clients, Duration::from_secs_f64(secs)).await;
        figures.map(|figures| figures.to_json())
    };
    let figures = match args.load {
        None => return run_compare(args, program).await,
        Some(Kind::Put { clients, secs }) => load(Load::Put, clients, secs).await?,
        Some(Kind::Get { clients, secs, serializable }) => {
            load(Load::Get { serializable }, clients, secs).await?
        }
        Some(Kind::Lease { clients, secs }) => load(Load::KeepAlive, clients, secs).await?,
        Some(Kind::Watch { clients, secs }) => load(Load::Watch, clients, secs).await?,
        Some(Kind::Fill { keys }) => load(Load::Fill { keys }, 32, 3600.0).await?,
        Some(Kind::Soak { secs, rate, clients }) => {
            run_soak(&Soak { program, secs, rate, clients, dir: scratch() }).await?
        }
        Some(Kind::Large { gigabytes }) => large::run(&program, gigabytes, &scratch()).await?.to_string(),
        Some(Kind::Watchers { clients }) => {
            watchers::run(&program, clients.max(1), &scratch()).await?.to_string()
        }
    };
    println!("{figures}");
    Ok(())
}

/// Returns the path of `kvd` in this program's directory.
fn beside() -> String {
    let own = std::env::current_exe().ok();
    own.map_or_else(|| "kvd".to_owned(), |own| own.with_file_name("kvd").display().to_string())
}

fn scratch() -> std::path::PathBuf {
    std::env::temp_dir().join(format!("kv-bench-{}", std::process::id()))
}

/// Deletes the members' data, which may take gigabytes, and keeps their logs.
fn keep_only_logs() {
    let Ok(entries) = std::fs::read_dir(scratch()) else { return };
    for dir in entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
        let _ = std::fs::remove_dir_all(dir);
    }
    if std::fs::remove_dir(scratch()).is_err() {
        eprintln!("hint: the members' logs are in {}", scratch().display());
    }
}

async fn run_soak(plan: &Soak) -> Result<String, SoakError> {
    let Outcome { done, errors, per_second, longest_gap_ms, stored_mib } = soak(plan).await?;
    let figures = serde_json::json!({
        "done": done,
        "errors": errors,
        "per_second": per_second.round(),
        "longest_gap_ms": longest_gap_ms,
        "stored_mib": stored_mib,
    });
    Ok(figures.to_string())
}

async fn run_compare(args: &Args, ours: String) -> Result<(), AnyError> {
    let rounds = args.rounds.max(1);
    let secs = args.secs;
    let keys = args.keys;
    let plan = Plan { elder: args.etcd.clone(), ours, rounds, secs, keys, dir: scratch() };
    let mut rows = match (args.writes, args.kubernetes) {
        (true, _) => compare::compare_writes(&plan).await?,
        (false, true) => Vec::new(),
        (false, false) => compare(&plan).await?,
    };
    if args.kubernetes {
        rows.extend(kubernetes::compare(&plan).await?);
    }
    if args.json {
        let field = |row: Row| {
            // `elder` is the key of earlier releases.
            let figures = serde_json::json!({"etcd": row.elder, "elder": row.elder, "ours": row.ours, "ratio": row.ratio()});
            (row.name, figures)
        };
        println!("{}", serde_json::Value::Object(rows.into_iter().map(field).collect()));
        return Ok(());
    }
    println!("{:<44} {:>12} {:>12} {:>8}  aim", "", "etcd", "ours", "ratio");
    for row in rows {
        let ratio = row.ratio();
        println!("{:<44} {:>12.2} {:>12.2} {ratio:>8.2}  {}", row.name, row.elder, row.ours, row.aim);
    }
    Ok(())
}
