//! `cargo xtask test` (and `ci`): the gates, then the rings of tests.
//!
//! Compiling is most of a full run, so everything is compiled once: the tests link with the optimised libraries of the image,
//! and run the programs that ship. `rustc-for-tests` leaves the tests themselves unoptimised, and has clippy compile them.
//! Every target is compiled as a test too, which lints all code.
//!
//! The unit tests of the pure crates come first, and end the run if they fail. Tests of daemons and machines often wait, so
//! the other unit tests are compiled behind them. That has idle priority: emulated machines
//! that are short of CPU spend what they get on heartbeats.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;
use images::programs::{self, Profile};

use crate::background::Background;
use crate::progress::Progress;
use crate::{
    arm64, cargo, docs, image, kube_suites, previous_release, quick, release, setup, test_times, tidy,
};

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
    "critest::",
    "discovery::",
    "drivers::machines_of_three_drivers",
    "hardware::kernels::",
    "hardware::kvm::",
    "hardware::platforms::all_",
    "hardware::qemus::",
    "install::packages_and_archive",
    "kubernetes::pressure",
    "kubernetes::three_machines",
    "laptop::",
    "metal::",
    "nesting::",
    "pod_network::",
    "pxe::",
    "real_images::dockerd",
    "released::the_store_of_099d3b7",
    "sleep::long_",
    "server_network::a_bond",
    "software::",
    "swarm::encryption::",
    "swarm::lone_machines",
    "swarm::rmachine_follows",
    "updates::boot_menu::",
    "updates::in_turn::",
    "updates::installed::",
    "updates::one_machine::a_good_update",
];
/// The contract tests that CI has no time for.
const LONG_CONTRACTS: &str = "((package(dashboard-tests) and test(/^scale::/)) \
                              or (package(swarm-tests) and test(a_slow_successor)) \
                              or (package(kube-tests) and test(/^(long|suites)::/)) \
                              or (package(engined) and test(cri::killed::at_any_moment)) \
                              or (package(rmachine) and test(moto::kubernetes::)))";
/// The tests that run daemons of the previous release.
const ROLLING_UPGRADE: &str = "(package(upgrade-tests) and test(rolling::))";
/// The stories that begin on machines of the previous release.
const YEAR: [&str; 2] = ["software::year::with_small_services", "software::year::with_database_and_web"];
/// The long tests of Kubernetes that need further programs.
const CRITEST: &str = "suites::critest_passes";
const CRITEST_ON_A_MACHINE: &str = "critest::critest_passes_with_privileges";
const E2E: [&str; 2] =
    ["suites::e2e_tests_of_nodes_volumes_and_the_network_pass", "suites::e2e_tests_of_network_policies_pass"];
const SHOP: &str = "long::a_shop_runs_on_traefik_postgresql_and_a_webhook";
/// The long tests that deploy the example with Traefik.
const WEB_PLATFORM: [&str; 4] =
    ["software::web::in_namespaces", "software::web::on_machines", "software::web::beside_dockerd", YEAR[1]];

/// The tests that need arm64 machines or programs. Only `--arch arm64` runs them.
const NEED_ARM64: &str = "(kind(test) and test(/(^|::)arm64::/))";

/// Cargo's flags for the targets of each ring. Contract and system tests lie in `tests/` of their crates.
const UNIT: &[&str] = &["--workspace", "--all-targets"];
const INTEGRATION: &[&str] = &["--workspace", "--test", "*"];

/// Flags of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only format, tidy, and the unit tests of pure and of changed crates; needs no root
    #[arg(long, conflicts_with_all = ["fast", "system", "long", "arch", "filter"])]
    quick: bool,
    /// What `--quick` compares with [default: the upstream branch, else origin's default branch, else HEAD]
    #[arg(long, requires = "quick", value_name = "COMMIT")]
    since: Option<String>,
    /// Only unit and contract tests, unoptimised
    #[arg(long, conflicts_with_all = ["system", "long"])]
    fast: bool,
    /// Only the tests that boot machines
    #[arg(long)]
    system: bool,
    /// Also the long stories on machines and the rolling upgrade, as before a release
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

    /// Whether one of the long tests with these full names runs.
    fn selects_long(&self, tests: &[&str]) -> bool {
        match self.filter.as_slice() {
            [] => self.long,
            filter => filter.iter().any(|part| tests.iter().any(|test| test.contains(part))),
        }
    }

    /// For nextest.
    fn flags(&self) -> Vec<&str> {
        self.filter.iter().map(String::as_str).collect()
    }

    fn build(&self) -> Build {
        if self.fast { Build::Debug } else { Build::Image }
    }

    fn is_whole(&self) -> bool {
        !self.fast && !self.system && self.filter.is_empty()
    }

    fn includes_long(&self) -> bool {
        self.long || !self.filter.is_empty()
    }
}

/// What the tests are linked with.
#[derive(Clone, Copy)]
enum Build {
    Debug,
    Image,
}

impl Build {
    /// Name the whole workspace or [`pure_packages`]: for others cargo chooses other features, and compiles again.
    fn cargo(self, words: &[&str]) -> Result<Command> {
        let mut command;
        match self {
            Self::Debug => {
                command = cargo::cargo(words);
                cargo::checked(&mut command);
            }
            Self::Image => {
                command = programs::cargo(Arch::NATIVE, &cargo::root(), &cargo::target_dir())?;
                command.args(words).args(["--release", "--target", programs::TARGET]);
                command.env("RUSTC_WRAPPER", cargo::root().join("xtask/rustc-for-tests"));
            }
        }
        Ok(command)
    }

    /// Compiles the programs, and the contract and system tests that run them.
    fn integration_tests(self) -> Result<Binaries> {
        cargo::run(self.cargo(&["build", "--quiet", "--lib", "--bins"])?.args(INTEGRATION))?;
        self.tests("integration", INTEGRATION)
    }

    fn tests(self, name: &str, targets: &[&str]) -> Result<Binaries> {
        let mut list =
            self.cargo(&["nextest", "list", "--list-type=binaries-only", "--message-format=json"])?;
        let binaries = cargo::output(list.arg("--cargo-quiet").args(targets))?;
        let file = cargo::target_dir().join(format!("{name}-tests.json"));
        std::fs::write(&file, binaries).with_context(|| format!("could not write {}", file.display()))?;
        Ok(Binaries(file))
    }
}

/// nextest's list of compiled tests. They run without cargo's lock, which a build behind them may hold.
struct Binaries(PathBuf);

impl Binaries {
    fn run(&self, selection: &str, flags: &[&str]) -> Result<()> {
        let mut command =
            cargo::cargo(["nextest", "run", "--no-fail-fast", "--no-tests=pass", "-E", selection]);
        command.arg("--binaries-metadata").arg(&self.0).args(flags);
        command.env("PATH", setup::path_with_references()).env("RMACHINE_BIN", image::rmachine());
        command.env("PREVIOUS_RELEASE", previous_release::programs());
        command.env("RMACHINE_PACKAGES", release::default_dir());
        // Everything was set up: a test that cannot run is a failure.
        let outcome = cargo::run(command.env("TESTS_MUST_RUN", "1"));
        test_times::print();
        outcome
    }
}

/// Runs what the flags select; a failed build ends it, a failed test does not.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    let outcome = if args.quick {
        quick::run(args.since.as_deref(), &mut progress)
    } else {
        stages(args, &mut progress)
    };
    progress.print_table();
    outcome
}

fn stages(args: &Args, progress: &mut Progress) -> Result<()> {
    progress.stage("setup", || setup::run(&setup::Args { references: true }))?;
    if args.arch.is_some() {
        return arm64_tests(args, progress);
    }
    let is_whole = args.is_whole();
    let arm64 = is_whole.then(|| Background::start("check-arm64")).transpose()?;
    if is_whole {
        quick::format_and_tidy(progress)?;
        progress.stage("unit tests of the pure crates", pure_tests)?;
    }
    let tests = progress.stage("build", || args.build().integration_tests())?;
    if args.fast {
        return unit_tests(args, progress).and(contract_tests(args, &tests, progress));
    }
    progress.stage("docs", || docs::write(&image::programs_dir(Arch::NATIVE, Profile::Release), is_whole))?;
    prepare_machines(args, progress)?;
    let lints = is_whole.then(|| Background::start("lint-rest")).transpose()?;
    let contracts = if args.system { Ok(()) } else { contract_tests(args, &tests, progress) };
    let wants_rolling = args.includes_long() && args.may_select("rolling");
    let rolling = if wants_rolling { rolling_upgrade(&tests, progress) } else { Ok(()) };
    let system = system_tests(args, &tests, progress);
    if let Some((lints, arm64)) = lints.zip(arm64) {
        progress.stage("lints and arm64", || lints.finish().and(arm64.finish()))?;
    }
    let units = if args.system { Ok(()) } else { unit_tests(args, progress) };
    contracts.and(rolling).and(system).and(units)
}

/// Cargo's flags for the pure crates, with the features that they have in the whole workspace; `tidy` checks that. The two
/// programs turn those on, and have no library, so `--lib` compiles nothing of theirs.
pub(crate) fn pure_packages() -> Vec<&'static str> {
    tidy::PURE.iter().chain(&["hostbox", docs::MANUAL_PAGES]).flat_map(|name| ["--package", *name]).collect()
}

fn pure_tests() -> Result<()> {
    Build::Image.tests("pure", &[pure_packages(), vec!["--lib"]].concat())?.run("all()", &[])
}

/// Compiles the unit tests, and so lints the code that they are in.
pub(crate) fn lint_rest() -> Result<()> {
    Build::Image.tests("unit", UNIT).map(drop)
}

fn contract_tests(args: &Args, tests: &Binaries, progress: &mut Progress) -> Result<()> {
    let mut selection = format!("not {ON_MACHINES} and not {ROLLING_UPGRADE} and not {NEED_ARM64}");
    if !args.includes_long() {
        selection = format!("{selection} and not {LONG_CONTRACTS}");
    }
    selection += &unless_critest_is_named(args, CRITEST);
    if args.selects_long(&E2E) {
        progress.stage("Kubernetes' end-to-end tests", kube_suites::build_e2e)?;
    }
    if args.selects_long(&[SHOP]) {
        progress.stage("Traefik", kube_suites::install_traefik)?;
    }
    progress.stage("contract tests", || tests.run(&selection, &args.flags()))
}

/// What to append to a selection for a test that runs critest, which no distribution packages.
fn unless_critest_is_named(args: &Args, test: &str) -> String {
    if !args.selects_long(&[test]) || std::env::var_os("CRITEST").is_some() {
        return String::new();
    }
    eprintln!("{test} is left out: set CRITEST to the absolute path of critest from cri-tools 1.36");
    format!(" and not test(={test})")
}

fn unit_tests(args: &Args, progress: &mut Progress) -> Result<()> {
    let mut selection = "not kind(test)".to_owned();
    if args.is_whole() {
        selection += &format!(" and not (kind(lib) and package(/^({})$/))", tidy::PURE.join("|"));
    }
    let units =
        progress.stage("unit tests", || args.build().tests("unit", UNIT)?.run(&selection, &args.flags()));
    let mut examples = args.build().cargo(&["test", "--quiet", "--workspace", "--doc"])?;
    let examples =
        progress.stage("doc examples", || cargo::output(examples.arg("--").args(&args.filter)).map(drop));
    units.and(examples)
}

fn rolling_upgrade(tests: &Binaries, progress: &mut Progress) -> Result<()> {
    progress.stage("previous release", previous_release::build)?;
    progress.stage("rolling upgrade", || tests.run(ROLLING_UPGRADE, &[]))
}

/// Assembles the images and packages that the system tests need.
fn prepare_machines(args: &Args, progress: &mut Progress) -> Result<()> {
    image::build(&image::Args::default(), progress)?;
    if args.may_select("install") || args.may_select("hardware") {
        progress.stage("packages", release::pack_built)?;
    }
    if args.includes_long() && args.may_select("hardware") {
        progress.stage("newest QEMU", || crate::qemus::NEWEST.install())?;
        progress.stage("image with Linux 6.1", crate::new_kernel::older_series)?;
    }
    if args.includes_long() && (args.may_select("software") || args.selects_long(&WEB_PLATFORM)) {
        progress.stage("Traefik", kube_suites::install_traefik)?;
        progress.stage("Debian 13's dockerd", || crate::current_docker::dockerd().map(drop))?;
    }
    if args.selects_long(&YEAR) {
        progress.stage("previous release", previous_release::build)?;
    }
    if args.includes_long() && args.may_select("metal") {
        image::build(&image::Args::metal(), progress)?;
    }
    Ok(())
}

fn system_tests(args: &Args, tests: &Binaries, progress: &mut Progress) -> Result<()> {
    let mut selection = format!("{ON_MACHINES} and not {NEED_ARM64}");
    if !args.includes_long() {
        selection = format!("{selection} and not test(/^({})/)", LONG.join("|"));
    }
    selection += &unless_critest_is_named(args, CRITEST_ON_A_MACHINE);
    progress.stage("system tests", || tests.run(&selection, &args.flags()))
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
    units.and(
        progress.stage("system tests", || Build::Image.integration_tests()?.run(NEED_ARM64, &args.flags())),
    )
}
