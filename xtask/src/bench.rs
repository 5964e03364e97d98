//! Implements `cargo xtask bench NAME`, which alternates between our implementation and the reference implementation on
//! the same workload.
//!
//! A benchmark is either a crate of its area or a module here. This subcommand builds it, makes the reference programs
//! available and prints its figures.

mod boot;
mod create;
mod footprint;
pub(crate) mod guest;
mod kubernetes;
mod network;
mod parts;
mod peer;
mod ports;
mod shares;
mod shell;
mod socket;
mod swarm;
mod targets;

use std::process::Command;

use anyhow::Result;
use hostos_api::Arch;
use images::programs::{self, Profile};

pub(crate) use self::create::debian::Debian;
use crate::progress::Progress;
use crate::{cargo, image, setup};

/// Flags of `bench`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Benchmark to run [default: the table of all targets, which takes over an hour]
    #[arg(value_enum)]
    name: Option<Name>,
    /// Measure only these parts of the table, and show the last results of the others
    #[arg(long, value_enum, value_delimiter = ',', num_args = 0.., conflicts_with = "name")]
    only: Option<Vec<parts::Part>>,
    /// Print one JSON object of named figures instead of a table
    #[arg(long)]
    json: bool,
    /// Arguments to pass to the benchmark
    #[arg(last = true, requires = "name")]
    rest: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Name {
    /// Compare the guest's time until every API responds with its time to reach PID 1
    Boot,
    /// Measure the size of the image and the memory use of a machine
    Footprint,
    /// Compare `rmachine create` with booting its kernel alone, and Debian + docker.io
    Create,
    /// Compare shared directories with QEMU's virtiofsd and 9p
    Shares,
    /// Compare a workstation machine with a Debian guest using dockerd and virtiofsd
    Peer,
    /// Compare the key-value store with etcd
    Kv,
    /// Compare port forwarding with QEMU's own forwarding
    Ports,
    /// Simulate 1,000 machines on a key-value store with three members
    Fleet,
    /// Compare the container engine with Debian 13's Docker and Podman
    Engine,
    /// Compare buildx and compose builds with Debian 13's Docker and BuildKit
    Buildx,
    /// Compare pull, compose and build of real Debian programs with Debian 13's Docker
    Projects,
}

/// Runs one benchmark, or measures all targets.
pub(crate) fn run(args: &Args) -> Result<()> {
    let Some(name) = args.name else { return targets::run(args.only.as_deref(), args.json) };
    match name {
        Name::Create => {
            image::run(&image::Args::default())?;
            create::run(args.json, &args.rest)
        }
        Name::Boot => {
            image::run(&image::Args::default())?;
            boot::run(args.json)
        }
        Name::Footprint => {
            setup::run(&setup::Args::default())?;
            let release = image::build(&image::Args::default(), &mut Progress::new())?;
            footprint::run(&release, args.json)
        }
        Name::Shares => shares::run(args.json, &args.rest),
        Name::Peer => peer::run(args.json, &args.rest),
        Name::Kv => pass_on(program("kv-bench")?, args),
        Name::Fleet => pass_on(program("fleet-sim")?, args),
        Name::Ports => ports::run(args.json, &args.rest),
        Name::Engine => pass_on(engine()?, args),
        Name::Buildx => pass_on(buildx()?, args),
        Name::Projects => pass_on(projects()?, args),
    }
}

fn pass_on(mut bench: Command, args: &Args) -> Result<()> {
    cargo::run(bench.args(args.json.then_some("--json")).args(&args.rest))
}

fn engine() -> Result<Command> {
    let mut bench = program("engine-bench")?;
    bench.arg("--reference").arg(crate::current_docker::dockerd()?);
    bench.arg("--podman").arg(crate::current_docker::podman()?);
    Ok(bench)
}

fn buildx() -> Result<Command> {
    let mut bench = program("engine-bench")?;
    bench.args(["--only=buildx", "--reference"]).arg(crate::current_docker::dockerd()?);
    Ok(bench)
}

fn projects() -> Result<Command> {
    let built = program("engine-bench")?;
    let script = |name| Command::new(cargo::root().join("xtask/projects").join(name));
    let inputs = cargo::output(script("prepare").arg(setup::references_dir()))?;
    let mut bench = script("on-new-disk");
    bench.arg(cargo::target_dir()).arg(built.get_program()).env("PATH", setup::path_with_references());
    bench.args(["--only=pull,compose,install", "--inputs", inputs.trim()]);
    bench.arg("--reference").arg(crate::current_docker::dockerd()?);
    Ok(bench)
}

/// Builds a benchmark and the daemons together with the image's programs, so that what is measured is what ships.
fn program(name: &str) -> Result<Command> {
    setup::run(&setup::Args { references: true })?;
    let mut build = programs::cargo(Arch::NATIVE, &cargo::root(), &cargo::target_dir())?;
    build.args(["build", "--release", "--target", programs::TARGET]);
    for package in ["hostos-stage1", "hostbox", "engine-shim", "rmachine", "engined", "kvd", "fleet-sim"] {
        build.args(["--package", package]);
    }
    for package in ["engine-bench", "kv-bench"] {
        build.args([
            "--package",
            package,
            "--config",
            &format!("profile.release.package.{package}.opt-level=2"),
        ]);
    }
    programs::compile(build, "the benchmarks", &|what| eprintln!("    {what}"))?;
    let built = crate::image::programs_dir(Arch::NATIVE, Profile::Release);
    let mut bench = Command::new(built.join(name));
    if name == "fleet-sim" {
        bench.arg("--start").arg(built.join("kvd"));
    }
    if name == "kv-bench" {
        let etcd = crate::current_docker::debian13("debian13-etcd", &["etcd-server"], "usr/bin/etcd")?;
        bench.arg("--etcd").arg(etcd);
    }
    bench.env("PATH", setup::path_with_references());
    Ok(bench)
}
