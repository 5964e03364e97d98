//! Builds the store and the scheduler of the previous release from git's history, for the rolling upgrade test.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;

const COMMIT: &str = "099d3b7";

fn source() -> PathBuf {
    cargo::target_dir().join("releases").join(COMMIT)
}

/// The directory where [`build`] leaves `kvd` and `fleetd`.
pub(crate) fn programs() -> PathBuf {
    source().join("target/debug")
}

/// False in a shallow clone and in a source archive.
pub(crate) fn is_in_history() -> bool {
    cargo::git(["cat-file", "-e", COMMIT]).output().is_ok_and(|output| output.status.success())
}

/// Builds them unless they are there.
pub(crate) fn build() -> Result<()> {
    if ["kvd", "fleetd"].iter().all(|name| programs().join(name).exists()) {
        return Ok(());
    }
    let source = source();
    std::fs::create_dir_all(&source).with_context(|| format!("could not create {}", source.display()))?;
    let archive = source.with_extension("tar");
    cargo::run(cargo::git(["archive", COMMIT, "--output"]).arg(&archive))?;
    cargo::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let mut build =
        cargo::cargo(["build", "--quiet", "--locked", "--target-dir=target", "-pkvd", "-pfleetd"]);
    cargo::run(build.current_dir(&source).env("CARGO_PROFILE_DEV_DEBUG", "0").env("CARGO_INCREMENTAL", "0"))
}
