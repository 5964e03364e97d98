//! `cargo xtask test` (and `ci`): the gates, then the rings of tests.
//!
//! Compiling is most of a full run, and tests of daemons mostly wait, so the image is built behind them. Nothing runs
//! beside the tests on machines: emulated machines that are short of CPU spend what they get on heartbeats.

use std::path::Path;

use anyhow::{Result, ensure};
use hostos_api::Arch;

use crate::background::Background;
use crate::progress::Progress;
use crate::{arm64, cargo, docs, image, previous_release, release, setup, test_times, tidy};

/// The tests that boot machines from the image.
const ON_MACHINES: &str = "(package(system-tests) or binary_id(machine-driver-qemu::it))";
/// Those of them that CI has no time for; they run with `--long`, or by name. Each has a shorter relative in CI, on
/// machines or in namespaces.
const LONG: &[&str] = &[
    "applications::",
    "cluster::a_cluster_survives_outages",
    "cluster::members_are_replaced",
    "console::the_screen",
    "discovery::a_list_of_nodes",
    "discovery::the_swarm_flags",
    "drivers::machines_of_three_drivers",
    "install::packages_and_archive",
    "kubernetes::",
    "metal::",
    "released::the_store_of_099d3b7",
    "server_network::a_bond",
    "swarm::encryption::",
    "swarm::rmachine_follows",
    "updates::boot_menu::",
    "updates::in_turn::",
    "updates::installed::",
];
/// The test that runs programs of the previous release.
const ROLLING_UPGRADE: &str = "(package(upgrade-tests) and test(rolling::))";

/// The tests that need arm64 machines or programs. Only `--arch arm64` runs them.
const NEED_ARM64: &str = "(kind(test) and test(/(^|::)arm64::/))";

/// Cargo's flags for the targets of each ring. Contract and system tests lie in `tests/` of their crates.
/// For unit tests `--lib` would also build the targets that say `test = false`.
const UNIT: &[&str] = &["--tests"];
pub(crate) const INTEGRATION: &[&str] = &["--test", "*"];

const NO_FLAKY: &str = "--flaky-result=fail";

/// Flags of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only unit and contract tests
    #[arg(long, conflicts_with_all = ["system", "long"])]
    fast: bool,
    /// Only the tests that boot machines
    #[arg(long)]
    system: bool,
    /// Also the long stories on machines and the rolling upgrade, and no test may be flaky, as before a release
    #[arg(long)]
    long: bool,
    /// Instead, the tests of arm64: unit tests of engine and store, then machines and a mixed cluster
    #[arg(long, value_parser = ["arm64"], conflicts_with = "long")]
    arch: Option<String>,
    /// Only tests whose name contains this, long ones too
    filter: Vec<String>,
}

impl Args {
    fn may_select(&self, test: &str) -> bool {
        self.filter.is_empty() || self.filter.iter().any(|name| name.contains(test))
    }

    /// For nextest.
    fn flags(&self) -> Vec<&str> {
        self.filter.iter().map(String::as_str).chain(self.long.then_some(NO_FLAKY)).collect()
    }

    fn includes_long(&self) -> bool {
        self.long || !self.filter.is_empty()
    }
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
    if args.arch.is_some() {
        return arm64_tests(args, progress);
    }
    let image = (!args.fast).then(|| Background::start("image")).transpose()?;
    if !args.fast && !args.system && args.filter.is_empty() {
        gates(progress)?;
    }
    let inner_rings = if args.system { Ok(()) } else { inner_rings(args, progress) };
    let Some(image) = image else { return inner_rings };
    let wants_rolling = args.includes_long() && args.may_select("rolling");
    let rolling = if wants_rolling { rolling_upgrade(progress) } else { Ok(()) };
    progress.stage("image", || image.finish())?;
    inner_rings.and(rolling).and(system_tests(args, progress))
}

fn gates(progress: &mut Progress) -> Result<()> {
    progress.stage("format", || cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])))?;
    progress.stage("tidy", tidy::run)?;
    progress.stage("type check for arm64", arm64::check)?;
    // Clippy compiles what the contract tests are made of; unit tests are linted when they are compiled.
    progress.stage("lints and docs", || docs::run(&docs::Args { check: true }))
}

fn inner_rings(args: &Args, progress: &mut Progress) -> Result<()> {
    let selection = format!("not {ON_MACHINES} and not {ROLLING_UPGRADE} and not {NEED_ARM64}");
    let contracts =
        progress.stage("contract tests", || nextest(INTEGRATION, &selection, &args.flags(), None));
    let units = progress.stage("unit tests", || nextest(UNIT, "not kind(test)", &args.flags(), None));
    let mut examples = cargo::cargo(["test", "--quiet", "--workspace", "--doc"]);
    let examples = progress
        .stage("doc examples", || cargo::output(cargo::checked(examples.args(&args.filter))).map(drop));
    contracts.and(units).and(examples)
}

fn rolling_upgrade(progress: &mut Progress) -> Result<()> {
    ensure!(
        previous_release::is_in_history(),
        "the rolling upgrade needs history: run `git fetch --unshallow`"
    );
    progress.stage("previous release", previous_release::build)?;
    progress.stage("rolling upgrade", || nextest(INTEGRATION, ROLLING_UPGRADE, &[NO_FLAKY], None))
}

fn system_tests(args: &Args, progress: &mut Progress) -> Result<()> {
    let packages =
        args.may_select("install").then(|| progress.stage("packages", release::pack_built)).transpose()?;
    if args.includes_long() && args.may_select("metal") {
        image::build(&image::Args::metal(), progress)?;
    }
    let mut selection = format!("{ON_MACHINES} and not {NEED_ARM64}");
    if !args.includes_long() {
        selection = format!("{selection} and not test(/^({})/)", LONG.join("|"));
    }
    progress.stage("system tests", || nextest(INTEGRATION, &selection, &args.flags(), packages.as_deref()))
}

fn arm64_tests(args: &Args, progress: &mut Progress) -> Result<()> {
    let units = if args.system {
        Ok(())
    } else {
        progress.stage("unit tests for arm64", || arm64::unit_tests(&args.filter))
    };
    if args.fast {
        return units;
    }
    for arch in Arch::ALL {
        setup::machine_tools(arch)?;
        image::build(&image::Args::vm(arch, None), progress)?;
    }
    progress.stage("programs for Arm containers", arm64::fetch_busybox)?;
    units.and(progress.stage("system tests", || nextest(INTEGRATION, NEED_ARM64, &args.flags(), None)))
}

fn nextest(targets: &[&str], selection: &str, flags: &[&str], packages: Option<&Path>) -> Result<()> {
    let mut command = cargo::cargo(["nextest", "run", "--no-fail-fast"]);
    // Always the whole workspace: for fewer packages cargo chooses other features, and compiles again.
    command.args(["--workspace", "-E", selection]).args(targets).args(flags).arg("--no-tests=pass");
    command.env("PATH", setup::path_with_references()).env("RMACHINE_BIN", image::rmachine());
    command.env("PREVIOUS_RELEASE", previous_release::programs());
    // Everything was set up: a test that cannot run is a failure.
    command.env("TESTS_MUST_RUN", "1").envs(packages.map(|dir| ("RMACHINE_PACKAGES", dir)));
    let outcome = cargo::run(cargo::checked(&mut command));
    test_times::print();
    outcome
}
