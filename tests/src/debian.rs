//! Root file systems of Debian 13, for containers and guests with real programs. `tests/debian/build` creates them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::ran;

/// Returns a cached root directory with Debian's essential packages and `packages`. Tests share it, so it must not be
/// changed.
///
/// A package with `-` after its name is left out, even if another package depends on it.
///
/// # Errors
/// The caller is not root, the mirror is unreachable, or a package does not install.
pub fn debian_root(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let cache = tests.join("..").join(target).join("references/debian-roots");
    let built = ran(Command::new(tests.join("debian/build")).arg(cache).arg(name).args(packages))?;
    Ok(built.stdout_if_ok(&format!("building the Debian root `{name}`"))?.trim().into())
}

/// Returns a [`debian_root`] as an uncompressed archive, for `docker import`.
///
/// # Errors
/// [`debian_root`] fails, or the disk is full.
pub fn debian_tar(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let root = debian_root(name, packages)?;
    let archive = root.with_added_extension("tar");
    if !archive.exists() {
        let partial = root.with_added_extension(std::process::id().to_string());
        let mut tar = Command::new("tar");
        tar.args(["--numeric-owner", "-cf"]).arg(&partial).arg("-C").arg(&root).arg(".");
        ran(&mut tar)?.stdout_if_ok("tar")?;
        std::fs::rename(partial, &archive)?;
    }
    Ok(archive)
}
