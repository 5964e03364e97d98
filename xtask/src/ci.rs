//! `cargo xtask test` (and `ci`): the gates, then the rings of tests.
//!
//! Compiling is most of a full run, and tests of daemons and machines mostly wait. So each of those rings has a build
//! behind it: the image behind the contract tests, the unit tests behind the system tests, which therefore run last.

use std::path::Path;

use anyhow::Result;

use crate::background::Background;
use crate::progress::Progress;
use crate::{cargo, docs, image, previous_release, release, setup, tidy};

/// The tests that boot machines from the image.
const ON_MACHINES: &str = "(package(system-tests) or binary_id(machine-driver-qemu::it))";
/// The test that runs programs of the previous release.
const ROLLING_UPGRADE: &str = "(package(upgrade-tests) and test(rolling::))";

/// Cargo's flags for the targets of each ring. Contract and system tests lie in `tests/` of their crates.
const UNIT: &[&str] = &["--lib", "--bins"];
pub(crate) const INTEGRATION: &[&str] = &["--test", "*"];

/// Flags of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only unit and contract tests
    #[arg(long, conflicts_with = "system")]
    fast: bool,
    /// Only the tests that boot machines
    #[arg(long)]
    system: bool,
    /// Only tests whose name contains this
    filter: Vec<String>,
}

/// Runs what the flags select; a failed build ends it, a failed test does not.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    let outcome = stages(args, &mut progress);
    progress.print_table();
    outcome
}

fn stages(args: &Args, progress: &mut Progress) -> Result<()> {
    progress.stage("setup", || setup::run(&setup::Args { references: true }))?;
    let unit_tests =
        |progress: &mut Progress| progress.stage("unit tests", || nextest(UNIT, "all()", &args.filter, None));
    let contract_tests = |progress: &mut Progress| {
        let selection = format!("not {ON_MACHINES} and not {ROLLING_UPGRADE}");
        progress.stage("contract tests", || nextest(INTEGRATION, &selection, &args.filter, None))
    };
    if args.fast {
        return unit_tests(progress).and(contract_tests(progress));
    }
    let image = Background::start("image")?;
    if args.system {
        progress.stage("image", || image.finish())?;
        return system_tests(&args.filter, "previous-release", progress);
    }
    if args.filter.is_empty() {
        gates(progress)?;
    }
    let contracts = contract_tests(progress);
    progress.stage("image", || image.finish())?;
    contracts.and(system_tests(&args.filter, "remaining-builds", progress)).and(unit_tests(progress))
}

/// What the contract tests did not need: the previous release, and all other targets, with their lints.
pub(crate) fn remaining_builds() -> Result<()> {
    previous_release::build()?;
    cargo::run(cargo::checked(&mut cargo::cargo(["build", "--quiet", "--workspace", "--all-targets"])))
}

/// `builds` is the task that runs behind them, and builds the previous release.
fn system_tests(filter: &[String], builds: &'static str, progress: &mut Progress) -> Result<()> {
    let wants = |test| filter.is_empty() || filter.iter().any(|name| name.contains(test));
    let has_history = previous_release::is_in_history();
    if !has_history {
        eprintln!("warning: the rolling upgrade is not tested without history: `git fetch --unshallow`");
    }
    let builds = (has_history && wants("rolling")).then(|| Background::start(builds)).transpose()?;
    let packages = wants("install").then(|| progress.stage("packages", release::pack_built)).transpose()?;
    let on_machines =
        progress.stage("system tests", || nextest(INTEGRATION, ON_MACHINES, filter, packages.as_deref()));
    let Some(builds) = builds else { return on_machines };
    let built = progress.stage("remaining builds", || builds.finish());
    let rolling = built.and_then(|()| {
        progress.stage("rolling upgrade", || nextest(INTEGRATION, ROLLING_UPGRADE, &[], None))
    });
    on_machines.and(rolling)
}

fn gates(progress: &mut Progress) -> Result<()> {
    progress.stage("format", || cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])))?;
    progress.stage("tidy", tidy::run)?;
    // Clippy compiles what the contract tests are made of; unit tests are linted when they are compiled.
    progress.stage("lints and docs", || docs::run(&docs::Args { check: true }))
}

fn nextest(targets: &[&str], selection: &str, filter: &[String], packages: Option<&Path>) -> Result<()> {
    let mut command = cargo::cargo(["nextest", "run", "--no-fail-fast"]);
    // Always the whole workspace: for fewer packages cargo chooses other features, and compiles again.
    command.args(["--workspace", "-E", selection]).args(targets).args(filter).arg("--no-tests=pass");
    command.env("PATH", setup::path_with_references()).env("RMACHINE_BIN", image::rmachine());
    command.env("PREVIOUS_RELEASE", previous_release::programs());
    // Everything was set up: a test that cannot run is a failure.
    command.env("TESTS_MUST_RUN", "1").envs(packages.map(|dir| ("RMACHINE_PACKAGES", dir)));
    cargo::run(cargo::checked(&mut command))
}
