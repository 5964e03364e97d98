//! Benchmarks engined, Docker and Podman on the same workloads, through the same client.
//!
//! Each engine has its own network namespace, mount namespace and directories, and runs throughout the benchmark. The
//! engines take turns at each workload, so that a busy machine slows all of them. The output shows medians, engined's
//! ratios to the other engines and to the [`floor`], and the targets.
//!
//! [`work`] has one file per workload, and [`figures`] computes the statistics. The client is synchronous and does one
//! thing at a time, because the benchmark measures the engine.

mod docker;
mod engine;
mod figures;
mod floor;
mod http;
mod images;
mod memory;
mod pair;
mod registry;
mod work;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Parser;

use figures::Report;
use pair::Pair;

/// Compare engined with Docker and Podman, and print one table of figures
#[derive(Parser)]
#[command(name = "engine-bench")]
struct Args {
    /// Print one JSON object instead of a table
    #[arg(long)]
    json: bool,
    /// Run fewer rounds with less data, which takes about two minutes
    #[arg(long)]
    quick: bool,
    /// Run only these workloads, comma separated
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<work::Kind>,
    /// Path to engined [default: engined in this program's directory]
    #[arg(long, value_name = "PROGRAM")]
    ours: Option<PathBuf>,
    /// Engine to compare with, as a path or a name in PATH
    #[arg(long, alias = "elder", value_name = "PROGRAM", default_value = "dockerd")]
    reference: PathBuf,
    /// Also measure Podman in the container and image workloads.
    /// PROGRAM is usr/bin/podman in a directory of unpacked packages
    #[arg(long, value_name = "PROGRAM", conflicts_with = "alone")]
    podman: Option<PathBuf>,
    /// Measure only engined
    #[arg(long)]
    alone: bool,
    /// Directory for the engines' data; use a disk, because fsync is measured too
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Output of xtask/projects/prepare, for the pull, compose and install workloads
    #[arg(long, value_name = "DIR")]
    inputs: Option<PathBuf>,
}

/// Runs the benchmark with the given command line.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let args = match Args::try_parse_from(args) {
        Ok(args) => args,
        Err(error) => error.exit(),
    };
    match compare(&args) {
        Ok(report) => {
            println!("{}", if args.json { report.to_json() } else { report.to_table() });
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn compare(args: &Args) -> Result<Report> {
    if !nix::unistd::geteuid().is_root() {
        bail!("engines need root; run this as root");
    }
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    on_a_disk(&parent)?;
    let scratch = tempfile::Builder::new()
        .prefix("engine-bench-")
        .tempdir_in(&parent)
        .with_context(|| format!("could not make a directory in {}", parent.display()))?;
    let ours = match &args.ours {
        Some(program) => program.clone(),
        None => std::env::current_exe().context("where am I?")?.with_file_name("engined"),
    };
    let reference = if args.alone { None } else { Some(args.reference.as_path()) };
    let mut pair = Pair::start(scratch.path(), &ours, reference, args.podman.as_deref())?;
    let plan = work::Plan::new(args.quick, scratch.path(), args.inputs.clone());
    let mut report = Report::default();
    let is_wanted =
        |kind: &&work::Kind| args.only.contains(kind) || args.only.is_empty() && kind.is_default();
    for kind in work::Kind::ALL.iter().filter(is_wanted) {
        eprintln!("    {}", kind.title());
        kind.measure(&mut pair, &plan, &mut report)
            .with_context(|| format!("could not measure: {}", kind.title()))?;
    }
    pair.stop();
    Ok(report)
}

/// Fails if `dir` is on a tmpfs, where fsync costs nothing and the figures would be meaningless.
fn on_a_disk(dir: &std::path::Path) -> Result<()> {
    let stat =
        nix::sys::statfs::statfs(dir).with_context(|| format!("could not look at {}", dir.display()))?;
    if stat.filesystem_type() == nix::sys::statfs::TMPFS_MAGIC {
        bail!("{} is in memory; choose a directory on a disk with --dir", dir.display());
    }
    Ok(())
}
