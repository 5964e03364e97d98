//! `cargo xtask test` (and `ci`): the gates, then the rings of tests.
//!
//! Compiling is most of a full run, and tests of daemons and machines often wait. So the image is built behind the contract
//! tests, and the unit tests behind the system tests, both at idle priority: emulated machines that are short of CPU spend
//! what they get on heartbeats.

use std::process::Command;

use anyhow::{Context, Result, ensure};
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
    "changes::",
    "cluster::a_cluster_survives_outages",
    "cluster::members_are_replaced",
    "cluster::units_leave_lost_machines",
    "console::the_screen",
    "discovery::",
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
    "updates::one_machine::a_good_update",
];
/// The contract tests that CI has no time for.
const LONG_CONTRACTS: &str = "((package(dashboard-tests) and test(/^scale::/)) \
                              or (package(kube-tests) and test(/^long::/)))";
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
    if args.fast {
        return contract_tests(args, progress).and(unit_tests(args, progress));
    }
    let image = Background::start("image")?;
    let is_whole = !args.system && args.filter.is_empty();
    if is_whole {
        gates(progress)?;
    }
    let contracts = if args.system { Ok(()) } else { contract_tests(args, progress) };
    let wants_rolling = args.includes_long() && args.may_select("rolling");
    let rolling = if wants_rolling { rolling_upgrade(progress) } else { Ok(()) };
    progress.stage("image", || image.finish())?;
    let mut machines = prepare_system_tests(args, progress)?;
    let behind = is_whole.then(|| Background::start("lint-rest")).transpose()?;
    let system = progress.stage("system tests", || run_nextest(&mut machines));
    if let Some(behind) = behind {
        progress.stage("lints of unit tests and arm64", || behind.finish())?;
    }
    let units = if args.system { Ok(()) } else { unit_tests(args, progress) };
    contracts.and(rolling).and(system).and(units)
}

fn gates(progress: &mut Progress) -> Result<()> {
    progress.stage("format", || cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])))?;
    progress.stage("tidy", tidy::run)?;
    // Clippy compiles what the contract tests are made of.
    progress.stage("lints and docs", || docs::run(&docs::Args { check: true }))
}

/// What the gates leave out: compiles and so lints the unit tests, and type-checks the code for arm64.
pub(crate) fn lint_rest() -> Result<()> {
    let mut build = cargo::cargo(["test", "--quiet", "--no-run", "--workspace"]);
    cargo::run(cargo::checked(build.args(UNIT)))?;
    arm64::check()
}

fn contract_tests(args: &Args, progress: &mut Progress) -> Result<()> {
    let mut selection = format!("not {ON_MACHINES} and not {ROLLING_UPGRADE} and not {NEED_ARM64}");
    if !args.includes_long() {
        selection = format!("{selection} and not {LONG_CONTRACTS}");
    }
    progress.stage("contract tests", || build_and_run(INTEGRATION, &selection, &args.flags()))
}

fn unit_tests(args: &Args, progress: &mut Progress) -> Result<()> {
    let units = progress.stage("unit tests", || build_and_run(UNIT, "not kind(test)", &args.flags()));
    let mut examples = cargo::cargo(["test", "--quiet", "--workspace", "--doc", "--"]);
    let examples = progress
        .stage("doc examples", || cargo::output(cargo::checked(examples.args(&args.filter))).map(drop));
    units.and(examples)
}

fn rolling_upgrade(progress: &mut Progress) -> Result<()> {
    ensure!(
        previous_release::is_in_history(),
        "the rolling upgrade needs history: run `git fetch --unshallow`"
    );
    progress.stage("previous release", previous_release::build)?;
    progress.stage("rolling upgrade", || build_and_run(INTEGRATION, ROLLING_UPGRADE, &[NO_FLAKY]))
}

/// Builds all that the system tests need. The command runs them without cargo's lock, which a build behind them may hold.
fn prepare_system_tests(args: &Args, progress: &mut Progress) -> Result<Command> {
    let packages =
        args.may_select("install").then(|| progress.stage("packages", release::pack_built)).transpose()?;
    if args.includes_long() && args.may_select("metal") {
        image::build(&image::Args::metal(), progress)?;
    }
    let mut selection = format!("{ON_MACHINES} and not {NEED_ARM64}");
    if !args.includes_long() {
        selection = format!("{selection} and not test(/^({})/)", LONG.join("|"));
    }
    let mut list = cargo::cargo(["nextest", "list", "--workspace", "--list-type=binaries-only"]);
    let binaries = cargo::output(cargo::checked(list.arg("--message-format=json").args(INTEGRATION)))?;
    let file = cargo::target_dir().join("test-binaries.json");
    std::fs::write(&file, binaries).with_context(|| format!("could not write {}", file.display()))?;
    let mut command = nextest(&selection, &args.flags());
    command.arg("--binaries-metadata").arg(file).envs(packages.map(|dir| ("RMACHINE_PACKAGES", dir)));
    Ok(command)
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
    units.and(progress.stage("system tests", || build_and_run(INTEGRATION, NEED_ARM64, &args.flags())))
}

fn build_and_run(targets: &[&str], selection: &str, flags: &[&str]) -> Result<()> {
    // Always the whole workspace: for fewer packages cargo chooses other features, and compiles again.
    run_nextest(cargo::checked(nextest(selection, flags).arg("--workspace").args(targets)))
}

fn nextest(selection: &str, flags: &[&str]) -> Command {
    let mut command = cargo::cargo(["nextest", "run", "--no-fail-fast", "--no-tests=pass", "-E", selection]);
    command.args(flags).env("PATH", setup::path_with_references()).env("RMACHINE_BIN", image::rmachine());
    command.env("PREVIOUS_RELEASE", previous_release::programs());
    // Everything was set up: a test that cannot run is a failure.
    command.env("TESTS_MUST_RUN", "1");
    command
}

fn run_nextest(command: &mut Command) -> Result<()> {
    let outcome = cargo::run(command);
    test_times::print();
    outcome
}
