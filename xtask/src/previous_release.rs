//! Builds the previous release from git's history, for the tests that upgrade from it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use images::programs::TARGET;

use crate::cargo;

const COMMIT: &str = "2ee22a2e";

/// The directory where [`build`] leaves `rmachine`, the daemons, and `image/vm`.
pub(crate) fn programs() -> PathBuf {
    cargo::target_dir().join("releases").join(COMMIT)
}

/// Builds the previous release unless it exists. That release's own xtask is used, so the result is as it was shipped.
pub(crate) fn build() -> Result<()> {
    if programs().exists() {
        return Ok(());
    }
    let is_in_history = cargo::git(["cat-file", "-e", COMMIT]).output().is_ok_and(|it| it.status.success());
    ensure!(is_in_history, "the upgrade from {COMMIT} needs history: run `git fetch --unshallow`");
    let source = programs().with_extension("source");
    fs::create_dir_all(&source).with_context(|| format!("could not create {}", source.display()))?;
    let archive = source.join("source.tar");
    cargo::run(cargo::git(["archive", COMMIT, "--output"]).arg(&archive))?;
    cargo::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let target = source.join("target");
    let mut build = cargo::cargo(["run", "--locked", "--package", "xtask", "--", "image"]);
    build.env("RUSTC_WRAPPER", cargo::root().join("xtask/rustc-for-releases"));
    cargo::run(build.current_dir(&source).env("CARGO_TARGET_DIR", &target))?;
    collect(&target).with_context(|| format!("could not fill {}", programs().display()))?;
    fs::remove_dir_all(&source).with_context(|| format!("could not remove {}", source.display()))
}

/// Collects the built files in a directory that appears atomically.
fn collect(target: &Path) -> std::io::Result<()> {
    let staged = target.join("collected");
    if staged.exists() {
        fs::remove_dir_all(&staged)?;
    }
    fs::create_dir_all(staged.join("image"))?;
    for program in ["rmachine", "hostbox", "engine-shim"] {
        fs::copy(target.join(TARGET).join("release").join(program), staged.join(program))?;
    }
    for daemon in ["engined", "fleetd", "kvd"] {
        symlink("hostbox", staged.join(daemon))?;
    }
    fs::rename(target.join("image/vm"), staged.join("image/vm"))?;
    fs::rename(staged, programs())
}
