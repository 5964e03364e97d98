//! Implements `cargo xtask test --quick`, which gives a first result. It does not need root, and downloads only crates.
//!
//! When a crate has changed, `--quick` does not test the crates that depend on it. Use `--fast` to test them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::progress::Progress;
use crate::workspace::{Package, Workspace};
use crate::{cargo, tidy, toolchain};

pub(crate) fn run(since: Option<&str>, progress: &mut Progress) -> Result<()> {
    let files = changed_files(since)?;
    format_and_tidy(progress)?;
    let workspace = Workspace::read()?;
    let directories: Vec<&Path> = workspace.ours.iter().map(Package::directory).collect();
    let changed = owners(&files, &directories);
    let (pure, mut others): (Vec<_>, Vec<_>) =
        workspace.ours.iter().partition(|package| tidy::PURE.contains(&package.name.as_str()));
    others.retain(|package| changed.contains(package.directory()));
    // Test the pure crates separately. cargo chooses features by the set of packages, so a combined run would recompile
    // the pure crates for each different set of changed crates.
    progress.stage("unit tests of the pure crates", || unit_tests(&pure))?;
    progress.stage("unit tests of other changed crates", || unit_tests(&others))
}

pub(crate) fn format_and_tidy(progress: &mut Progress) -> Result<()> {
    progress.stage("format", check_format)?;
    progress.stage("tidy", tidy::run)
}

fn check_format() -> Result<()> {
    match cargo::run(&mut cargo::cargo(["fmt", "--all", "--check"])) {
        Err(error) if !toolchain::is_reference() => {
            eprintln!("warning: {error:#}; only the rustfmt of Rust {} decides", toolchain::REFERENCE);
            Ok(())
        }
        outcome => outcome,
    }
}

/// Lists the changed files, committed or not, separated by NUL.
fn changed_files(since: Option<&str>) -> Result<String> {
    let fork_point = |name: &str| {
        let output = cargo::git(["merge-base", "HEAD", name]).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let base = match since {
        Some(name) => fork_point(name)
            .with_context(|| format!("--since: `{name}` is not a commit of this repository"))?,
        None => ["@{upstream}", "origin/HEAD", "HEAD"]
            .into_iter()
            .find_map(fork_point)
            .context("this needs git and a clone")?,
    };
    let tracked = cargo::output(&mut cargo::git(["diff", "--name-only", "--no-renames", "-z", &base, "--"]))?;
    Ok(tracked + &cargo::output(&mut cargo::git(["ls-files", "--others", "--exclude-standard", "-z"]))?)
}

/// For each of the NUL-separated `files`, finds the innermost of `directories` that contains it. Returns the set of
/// these directories.
fn owners<'a>(files: &str, directories: &[&'a Path]) -> BTreeSet<&'a Path> {
    let owner = |file| directories.iter().copied().filter(|dir| Path::new(file).starts_with(dir)).max();
    files.split('\0').filter_map(owner).collect()
}

fn unit_tests(packages: &[&Package]) -> Result<()> {
    let mut flags = BTreeSet::new();
    for package in packages {
        for target in package.targets.iter().filter(|target| target.test) {
            let flag = match target.kind.first().map(String::as_str) {
                Some("lib") => "--lib".to_owned(),
                Some("bin") => format!("--bin={}", target.name),
                _ => continue,
            };
            flags.extend([flag, format!("--package={}", package.name)]);
        }
    }
    if flags.is_empty() {
        eprintln!("    there are none");
        return Ok(());
    }
    // Only a test itself knows whether it needs root or a certain program. A test that cannot run here adds its name
    // and the reason to this list, and fails.
    let list = tempfile::NamedTempFile::new()?;
    let outcome = cargo::run(test_command(&flags).env("TESTS_NOT_RUN", list.path()));
    let not_run = std::fs::read_to_string(list.path())?;
    let not_run: BTreeMap<&str, &str> = not_run.lines().filter_map(|line| line.split_once(' ')).collect();
    if not_run.is_empty() {
        return outcome;
    }
    eprintln!("    running again without the tests that cannot run here");
    let skips = not_run.keys().flat_map(|name| ["--skip", name]);
    let outcome = cargo::run(test_command(&flags).arg("--exact").args(skips));
    for (name, reason) in not_run {
        eprintln!("    not run: {name}: {reason}");
    }
    outcome
}

/// Builds the test command. Arguments that the caller adds go to the test harness.
fn test_command(flags: &BTreeSet<String>) -> Command {
    if cargo::which("cargo-nextest").is_some() {
        let mut command =
            cargo::cargo(["nextest", "run", "--no-fail-fast", "--no-tests=pass", "--retries=0"]);
        command.args(flags).arg("--");
        return command;
    }
    // Fall back to `cargo test`, because compiling nextest would take longer than the whole run. Use one thread,
    // because each test expects to have its process to itself.
    let mut command = cargo::cargo(["test", "--no-fail-fast"]);
    command.args(flags).args(["--", "--quiet", "--test-threads=1"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_innermost_crate() {
        let crates = ["images/hostbox", "images", "kv/kv", "kv/kvd"].map(Path::new);
        let found = owners("README.md\0images/hostbox/build.rs\0kv/kvd/src/a b.rs\0", &crates);
        assert_eq!(found, [crates[0], crates[3]].into());
    }
}
