//! `cargo xtask test` (and `ci`): the gates, then the rings of tests, innermost first.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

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

/// Runs what the flags select; the first failing stage ends it.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    let outcome = stages(args, &mut progress);
    progress.print_table();
    outcome
}

fn stages(args: &Args, progress: &mut Progress) -> Result<()> {
    let all = !args.fast && !args.system;
    progress.stage("setup", || setup::run(&setup::Args { elders: true }))?;
    if all && args.filter.is_empty() {
        gates(progress)?;
    }
    // Tests wait a lot: the image is built in what they leave of the processors.
    let image = if all { Some(Image::start()?) } else { None };
    if all || args.fast {
        progress.stage("unit and contract tests", || {
            nextest(&format!("not {ON_MACHINES} and not {ROLLING_UPGRADE}"), &args.filter, None)
        })?;
    }
    if all || args.system {
        progress.stage("image", || match image {
            Some(image) => image.finish(),
            None => image::run(&image::Args::default()),
        })?;
        let wants = |test| args.filter.is_empty() || args.filter.iter().any(|name| name.contains(test));
        let mut selection = ON_MACHINES.to_owned();
        if wants("rolling") && previous_release::is_in_history() {
            progress.stage("previous release", previous_release::build)?;
            selection = format!("{ON_MACHINES} or {ROLLING_UPGRADE}");
        } else if wants("rolling") {
            eprintln!("warning: the rolling upgrade is not tested without history: `git fetch --unshallow`");
        }
        let packages =
            wants("install").then(|| progress.stage("packages", release::pack_built)).transpose()?;
        progress.stage("system tests", || nextest(&selection, &args.filter, packages.as_deref()))?;
    }
    Ok(())
}

fn gates(progress: &mut Progress) -> Result<()> {
    progress.stage("format", || cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])))?;
    progress.stage("tidy", tidy::run)?;
    // It compiles what the tests are made of, with clippy's eyes.
    progress.stage("lints and docs", || docs::run(&docs::Args { check: true }))
}

/// `cargo xtask image`, at work while nobody else is.
struct Image {
    work: Child,
}

impl Image {
    fn start() -> Result<Self> {
        let log = File::create(Self::log()).context("could not make a log for the image")?;
        // The program itself, even if cargo has built another one in its place meanwhile.
        let own = format!("/proc/{}/exe", std::process::id());
        let mut work = Command::new("chrt");
        work.args(["--idle", "0", &own, "image"]);
        work.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Self { work: work.spawn().context("could not start `chrt`")? })
    }

    fn log() -> std::path::PathBuf {
        cargo::target_dir().join("image.log")
    }

    fn finish(mut self) -> Result<()> {
        let status = self.work.wait().context("the image was not waited for")?;
        let log = std::fs::read_to_string(Self::log()).unwrap_or_default();
        eprint!("{log}");
        if !status.success() {
            bail!("`cargo xtask image` ended with {status}");
        }
        Ok(())
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // When the tests failed, nobody needs it; its cargo ends when nobody reads what it says.
        let _ = self.work.kill();
        let _ = self.work.wait();
    }
}

fn nextest(selection: &str, filter: &[String], packages: Option<&Path>) -> Result<()> {
    let mut command = cargo::cargo(["nextest", "run", "--no-fail-fast", "--status-level", "slow"]);
    // Always the whole workspace: for fewer packages cargo chooses other features, and compiles again.
    command.args(["--workspace", "-E", selection]).args(filter).arg("--no-tests=pass");
    command.env("PATH", setup::path_with_elders()).env("RMACHINE_BIN", image::rmachine());
    command.env("PREVIOUS_RELEASE", previous_release::programs());
    // Everything was set up: a test that cannot run is a failure.
    command.env("TESTS_MUST_RUN", "1").envs(packages.map(|dir| ("RMACHINE_PACKAGES", dir)));
    cargo::run(cargo::checked(&mut command))
}
