//! Fetches programs that are missing or too old in Debian, from conda-forge or from upstream with a checksum.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo;

pub(crate) fn has_micromamba() -> bool {
    Command::new("micromamba").arg("--version").output().is_ok()
}

/// Extracts programs from conda-forge packages (`NAME=VERSION`) to their destinations below `dir`.
pub(crate) fn from_conda_forge(dir: &Path, packages: &[String], destinations: &[(&str, &str)]) -> Result<()> {
    let prefix = dir.join("conda");
    conda_prefix(&prefix, packages)?;
    for (program, destination) in destinations {
        fs::hard_link(prefix.join("bin").join(program), dir.join(destination))
            .with_context(|| format!("could not take {program} from its package"))?;
    }
    fs::remove_dir_all(&prefix).with_context(|| format!("could not remove {}", prefix.display()))
}

/// Installs packages of conda-forge in a new directory. `words` may have flags of micromamba too.
pub(crate) fn conda_prefix(prefix: &Path, words: &[String]) -> Result<()> {
    let mut create = Command::new("micromamba");
    create.args([
        "create",
        "--yes",
        "--quiet",
        "--override-channels",
        "--channel",
        "conda-forge",
        "--prefix",
    ]);
    cargo::run(create.arg(prefix).args(words).stdout(Stdio::null()))
}

pub(crate) fn download(url: &str, sha256: &str, path: &Path) -> Result<()> {
    curl(url, &["-o".as_ref(), path])?;
    let found = cargo::output(Command::new("sha256sum").arg(path))?;
    ensure!(found.split(' ').next() == Some(sha256), "{url} has the SHA-256 {found:.64}, not {sha256}");
    Ok(())
}

/// Downloads a file, and verifies it against the checksum published at its URL plus `extension`.
pub(crate) fn download_with_its_checksum(url: &str, extension: &str, path: &Path) -> Result<()> {
    let published = curl(&format!("{url}.{extension}"), &[])?;
    download(url, published.split_whitespace().next().unwrap_or_default(), path)
}

pub(crate) fn curl(url: &str, more: &[&Path]) -> Result<String> {
    cargo::output(Command::new("curl").args(["-fsSL", "--retry", "3", url]).args(more))
        .context("could not download it; with micromamba in PATH it comes from conda-forge instead")
}

pub(crate) fn make_executable(path: &Path) -> Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .with_context(|| format!("could not make {} executable", path.display()))
}
