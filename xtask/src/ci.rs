//! `cargo xtask test` (and `ci`): the gates, then the rings of tests, innermost first.

use std::path::Path;

use anyhow::Result;

use crate::background::Background;
use crate::progress::Progress;
use crate::{cargo, docs, image, previous_release, release, setup, tidy};

/// The tests that boot machines from the image.
const ON_MACHINES: &str = "(package(system-tests) or binary_id(machine-driver-qemu::it))";
/// The test that runs programs of the previous release.
const ROLLING_UPGRADE: &str = "(package(upgrade-tests) and test(rolling::))";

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
    let all = !args.fast && !args.system;
    progress.stage("setup", || setup::run(&setup::Args { references: true }))?;
    let image = (!args.fast).then(|| Background::start("image")).transpose()?;
    if all && args.filter.is_empty() {
        gates(progress)?;
    }
    let selection = format!("not {ON_MACHINES} and not {ROLLING_UPGRADE}");
    let unit_tests = if args.system {
        Ok(())
    } else {
        progress.stage("unit and contract tests", || nextest(&selection, &args.filter, None))
    };
    let Some(image) = image else { return unit_tests };
    progress.stage("image", || image.finish())?;
    unit_tests.and(system_tests(&args.filter, progress))
}

fn system_tests(filter: &[String], progress: &mut Progress) -> Result<()> {
    let wants = |test| filter.is_empty() || filter.iter().any(|name| name.contains(test));
    let has_history = previous_release::is_in_history();
    if !has_history {
        eprintln!("warning: the rolling upgrade is not tested without history: `git fetch --unshallow`");
    }
    let previous =
        (has_history && wants("rolling")).then(|| Background::start("previous-release")).transpose()?;
    let packages = wants("install").then(|| progress.stage("packages", release::pack_built)).transpose()?;
    let on_machines = progress.stage("system tests", || nextest(ON_MACHINES, filter, packages.as_deref()));
    let Some(previous) = previous else { return on_machines };
    let rolling = progress.stage("rolling upgrade", || {
        previous.finish()?;
        nextest(ROLLING_UPGRADE, &[], None)
    });
    on_machines.and(rolling)
}

fn gates(progress: &mut Progress) -> Result<()> {
    progress.stage("format", || cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])))?;
    progress.stage("tidy", tidy::run)?;
    // It compiles what the tests are made of, with clippy's eyes.
    progress.stage("lints and docs", || docs::run(&docs::Args { check: true }))
}

fn nextest(selection: &str, filter: &[String], packages: Option<&Path>) -> Result<()> {
    let mut command = cargo::cargo(["nextest", "run", "--no-fail-fast"]);
    // Always the whole workspace: for fewer packages cargo chooses other features, and compiles again.
    command.args(["--workspace", "-E", selection]).args(filter).arg("--no-tests=pass");
    command.env("PATH", setup::path_with_references()).env("RMACHINE_BIN", image::rmachine());
    command.env("PREVIOUS_RELEASE", previous_release::programs());
    // Everything was set up: a test that cannot run is a failure.
    command.env("TESTS_MUST_RUN", "1").envs(packages.map(|dir| ("RMACHINE_PACKAGES", dir)));
    cargo::run(cargo::checked(&mut command))
}
