//! Implements `cargo xtask test` and `ci`, which run the static checks and then the unit, contract and system tests.
//!
//! Compiling is most of a full run, so the tests link with the optimised libraries of the image, and run the programs
//! that ship. `rustc-for-tests` leaves the tests themselves unoptimised, and compiles them with clippy. Every target is
//! compiled as a test too, so all code gets linted.
//!
//! The pure crates' unit tests come first, and end the run if they fail. Tests of daemons and machines often wait, so
//! the other unit tests are compiled in the background. That build has idle priority, because an emulated machine that
//! is short of CPU time spends all of it on heartbeats.

mod catalog;
mod doc_examples;
mod needs;
mod nextest;
mod real;
mod results;
mod runner;
mod source;

use std::process::Command;

use anyhow::{Context, Result, ensure};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::Series;
use images::programs::{self, Profile};

use self::catalog::{Catalog, Ring, Test};
use self::needs::Need;
use self::nextest::Suite;
use self::runner::Runner;
use crate::background::Background;
use crate::progress::Progress;
use crate::{arm64, cargo, docs, image, quick, setup, tidy, toolchain};

/// Cargo's flags that select the targets of the unit tests. `INTEGRATION` selects the contract and system tests, which
/// are in their crates' `tests/` directories.
const UNIT: &[&str] = &["--workspace", "--all-targets"];
const INTEGRATION: &[&str] = &["--workspace", "--test", "*"];

/// Flags of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only format, tidy and unit tests of pure or changed crates; needs no root
    #[arg(long, conflicts_with_all = ["fast", "system", "long", "arch", "resume", "minutes", "filter"])]
    quick: bool,
    /// Commit that `--quick` compares with to find changed crates.
    /// Defaults to the upstream branch, then origin's default branch, then HEAD
    #[arg(long, requires = "quick", value_name = "COMMIT")]
    since: Option<String>,
    /// Run only unit and contract tests, in an unoptimised build
    #[arg(long, conflicts_with_all = ["system", "long"])]
    fast: bool,
    /// Run only the tests that boot machines
    #[arg(long)]
    system: bool,
    /// Also run the long tests in xtask/long-tests.toml, as required for a release
    #[arg(long)]
    long: bool,
    /// Run only the long tests, for a commit that has passed CI
    #[arg(long, conflicts_with_all = ["quick", "fast", "arch"])]
    only_long: bool,
    /// Test arm64 instead: engine and store unit tests, machines and a mixed cluster
    #[arg(long, value_parser = ["arm64"], conflicts_with = "long")]
    arch: Option<String>,
    /// Skip the tests that have already passed on the current source code
    #[arg(long, conflicts_with = "fast")]
    resume: bool,
    /// Also count results from earlier source code, by its digest in the results table
    #[arg(long, requires = "resume", value_name = "CODE", value_delimiter = ',')]
    accept: Vec<String>,
    /// Do not start another batch of tests after N minutes
    #[arg(long, value_name = "N")]
    minutes: Option<u32>,
    /// Run only tests whose name contains FILTER, including long tests
    filter: Vec<String>,
    #[command(flatten)]
    account: real::Args,
}

impl Args {
    fn selects_name(&self, test: &Test) -> bool {
        self.filter.is_empty() || self.filter.iter().any(|part| test.name.contains(part))
    }

    /// Whether a contract or system test is part of the run.
    fn selects(&self, test: &Test) -> bool {
        let selects_ring = match test.ring() {
            Ring::Contract => self.arch.is_none() && !self.system,
            Ring::System => self.arch.is_none() && !self.fast,
            Ring::Arm64 => self.arch.is_some(),
        };
        let selects_length = if test.is_long { self.includes_long() } else { !self.only_long };
        selects_ring && selects_length && self.selects_name(test)
    }

    fn build(&self) -> Build {
        if self.fast { Build::Debug } else { Build::Image }
    }

    fn is_whole(&self) -> bool {
        !self.fast && self.includes_units() && self.filter.is_empty()
    }

    /// Returns whether the run includes the unit tests for this computer's architecture.
    fn includes_units(&self) -> bool {
        !self.system && !self.only_long && self.arch.is_none()
    }

    fn includes_long(&self) -> bool {
        self.long || self.only_long || self.arch.is_some() || !self.filter.is_empty()
    }
}

/// What the tests are linked with.
#[derive(Clone, Copy)]
enum Build {
    Debug,
    Image,
}

impl Build {
    /// Builds a cargo command. `words` must select the whole workspace or [`pure_packages`]: any other selection
    /// changes the features and causes a rebuild.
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
                command.env("LINT_FLAG", toolchain::lint_flag());
            }
        }
        Ok(command)
    }

    /// Compiles the programs, and the contract and system tests that run them.
    fn integration_tests(self) -> Result<Suite> {
        let mut build = self.cargo(&["build", "--lib", "--bins"])?;
        build.args(INTEGRATION);
        programs::compile(build, "the programs and their tests", &|line| eprintln!("    {line}"))?;
        self.tests("integration", INTEGRATION)
    }

    fn tests(self, name: &str, targets: &[&str]) -> Result<Suite> {
        let mut list =
            self.cargo(&["nextest", "list", "--list-type=binaries-only", "--message-format=json"])?;
        let binaries = cargo::output(list.arg("--cargo-quiet").args(targets))?;
        let file = cargo::target_dir().join(format!("{name}-tests.json"));
        std::fs::write(&file, binaries).with_context(|| format!("could not write {}", file.display()))?;
        Ok(Suite::Compiled(file))
    }

    fn doc_examples(self, filter: &[String]) -> Result<()> {
        let mut examples = self.cargo(&["test", "--quiet", "--doc"])?;
        examples.args(doc_examples::packages()?);
        cargo::output(examples.arg("--").args(filter)).map(drop)
    }
}

/// Runs the selected tests. A failed build ends the run, but a failed test does not.
pub(crate) fn run(args: &Args) -> Result<()> {
    if let Some(driver) = &args.account.real {
        return real::run(&args.account, driver);
    }
    if args.quick {
        let mut progress = Progress::new();
        let outcome = quick::run(args.since.as_deref(), &mut progress);
        progress.print_table();
        return outcome;
    }
    let has_flag = args.filter.iter().any(|part| part.starts_with('-'));
    ensure!(!has_flag, "a filter is part of a test's name; for nextest's flags, use `cargo nextest run`");
    let mut runner = Runner::new(args)?;
    if let Err(error) = stages(args, &mut runner) {
        runner.errors.push(format!("the run ended early: {error:#}"));
    }
    runner.finish()
}

fn stages(args: &Args, runner: &mut Runner) -> Result<()> {
    runner.progress.stage("setup", || setup::run(&setup::Args::default()))?;
    if args.arch.is_some() && !args.system {
        runner.progress.stage("reference programs", setup::references)?;
        arm64_unit_tests(args, runner)?;
        if args.fast {
            return Ok(());
        }
    }
    // Fetch the reference programs during the build, because fetching mostly waits for servers.
    let (suite, arm64) = std::thread::scope(|scope| {
        let references = scope.spawn(|| {
            setup::references()?;
            if !args.fast {
                image::prefetch(Flavor::Vm, Arch::NATIVE, Series::default());
            }
            args.is_whole().then(|| Background::start("check-arm64")).transpose()
        });
        let suite = gates_and_build(args, runner)?;
        let wait = || references.join().expect("the setup does not panic");
        anyhow::Ok((suite, runner.progress.stage("reference programs", wait)?))
    })?;
    let tests = select(args, &suite, runner)?;
    if args.fast {
        unit_tests(args, runner)?;
        runner.run("contract tests", &suite, &tests);
        return Ok(());
    }
    prepare_machines(args, &tests, runner)?;
    let lints = args.is_whole().then(|| Background::start("lint-rest")).transpose()?;

    let (long, short): (Vec<_>, Vec<_>) = tests.into_iter().partition(|test| test.is_long);
    let (contract, system): (Vec<_>, Vec<_>) =
        short.into_iter().partition(|test| test.ring() == Ring::Contract);
    runner.run("contract tests", &suite, &contract);
    runner.run("system tests", &suite, &system);
    if let Some((lints, arm64)) = lints.zip(arm64) {
        runner.check("lints, doc examples and arm64", || lints.finish().and(arm64.finish()));
    }
    let units = if args.includes_units() { unit_tests(args, runner) } else { Ok(()) };
    runner.run("long tests", &suite, &long);
    units
}

fn gates_and_build(args: &Args, runner: &mut Runner) -> Result<Suite> {
    if args.is_whole() {
        quick::format_and_tidy(&mut runner.progress)?;
        let targets = [pure_packages(), vec!["--lib"]].concat();
        let suite =
            runner.progress.stage("build of the pure crates", || Build::Image.tests("pure", &targets))?;
        runner.run("unit tests of the pure crates", &suite, &list_units(args, &suite, "all()")?);
        ensure!(runner.errors.is_empty(), "the pure crates must pass first");
    }
    runner.progress.stage("build", || args.build().integration_tests())
}

/// The contract and system tests of this run.
fn select(args: &Args, suite: &Suite, runner: &mut Runner) -> Result<Vec<Test>> {
    let catalog = Catalog::new()?;
    let mut tests: Vec<Test> =
        suite.list("all()")?.into_iter().filter_map(|test| catalog.classify(test)).collect();
    if args.long || args.only_long {
        for entry in catalog.unmatched(&tests) {
            runner.errors.push(format!("xtask/long-tests.toml: `{entry}` matches no test"));
        }
    }
    tests.retain(|test| args.selects(test));
    if args.includes_long() {
        suite.mark_exclusive(&mut tests)?;
    }
    Ok(tests)
}

/// Writes the manual pages and assembles the image. If a remaining test needs the packages, also starts building them
/// in the background. Long tests do not trigger that build.
fn prepare_machines(args: &Args, tests: &[Test], runner: &mut Runner) -> Result<()> {
    let programs = image::programs_dir(Arch::NATIVE, Profile::Release);
    runner.progress.stage("docs", || docs::write(&programs, args.is_whole()))?;
    let remaining: Vec<&Test> = tests.iter().filter(|test| !runner.results.has_passed(test)).collect();
    if !runner.has_time() || (args.resume && remaining.is_empty()) {
        return Ok(());
    }
    image::build(&image::Args::default(), &mut runner.progress)?;
    if args.is_whole() {
        runner.check("order of functions", crate::startup_order::check);
    }
    if remaining.iter().any(|test| !test.is_long && test.needs.contains(&Need::Packages)) {
        runner.preparations.pack_in_background()?;
    }
    Ok(())
}

/// Returns cargo's flags that select the pure crates. They also select two programs, so that dependencies get the same
/// features as in a build of the whole workspace; `tidy` checks this. The programs have no library, so `--lib` does not
/// compile them.
pub(crate) fn pure_packages() -> Vec<&'static str> {
    tidy::PURE.iter().chain(&["hostbox", docs::MANUAL_PAGES]).flat_map(|name| ["--package", *name]).collect()
}

/// Compiles the unit tests, which also lints their crates, and then runs the documentation's examples.
pub(crate) fn lint_rest() -> Result<()> {
    Build::Image.tests("unit", UNIT)?;
    Build::Image.doc_examples(&[])
}

fn unit_tests(args: &Args, runner: &mut Runner) -> Result<()> {
    let mut filterset = "not kind(test)".to_owned();
    if args.is_whole() {
        filterset += &format!(" and not (kind(lib) and package(/^({})$/))", tidy::PURE.join("|"));
    }
    let suite = runner.progress.stage("build of the unit tests", || args.build().tests("unit", UNIT))?;
    runner.run("unit tests", &suite, &list_units(args, &suite, &filterset)?);
    if !args.is_whole() {
        runner.check("doc examples", || args.build().doc_examples(&args.filter));
    }
    Ok(())
}

fn arm64_unit_tests(args: &Args, runner: &mut Runner) -> Result<()> {
    let suite = Suite::Arm64Units;
    let tests = runner.progress.stage("build for arm64", || list_units(args, &suite, &arm64::filterset()))?;
    runner.run("unit tests for arm64", &suite, &tests);
    Ok(())
}

fn list_units(args: &Args, suite: &Suite, filterset: &str) -> Result<Vec<Test>> {
    let mut tests = suite.list(filterset)?;
    tests.retain(|test| (!test.is_ignored || test.is_of_default_member()) && args.selects_name(test));
    Ok(tests)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn flags_select_rings_and_long_tests() {
        let catalog = Catalog::new().unwrap();
        let tests = [
            ("kvd", "put"),
            ("swarm-tests", "soak::"),
            ("system-tests", "life::"),
            ("upgrade-tests", "rolling::"),
            ("system-tests", "arm64::"),
        ];
        let tests = tests.map(|(package, name)| {
            catalog.classify(Test { package: package.into(), name: name.into(), ..Test::default() }).unwrap()
        });
        for (line, expected) in [
            ("test", "put life::"),
            ("test --long", "put soak:: life:: rolling::"),
            ("test --only-long", "soak:: rolling::"),
            ("test --fast", "put"),
            ("test --system --long", "life:: rolling::"),
            ("test soak arm", "soak::"),
            ("test --arch arm64", "arm64::"),
        ] {
            let args = Cli::parse_from(line.split(' ')).args;
            let names: Vec<_> =
                tests.iter().filter(|test| args.selects(test)).map(|test| &*test.name).collect();
            assert_eq!(names.join(" "), expected, "{line}");
        }
    }
}
