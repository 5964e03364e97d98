//! Identifies the code under test by a digest of the checkout's files, whether they are committed or not.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::cargo;

/// Pages that are written after the tests, and that no test reads.
const REPORTS: [&str; 4] =
    ["CHANGELOG.md", "CONTRIBUTING.md", "docs/reference/measurements.md", "docs/reference/support.md"];

/// The files that the checkout had when the run began.
pub(super) struct Source {
    root: PathBuf,
    files: BTreeSet<String>,
}

impl Source {
    pub(super) fn list() -> Result<Self> {
        let mut list = cargo::git(["ls-files", "--cached", "--others", "--exclude-standard", "-z"]);
        Ok(Self::new(cargo::root(), &cargo::output(&mut list)?))
    }

    fn new(root: PathBuf, listing: &str) -> Self {
        let files = listing.split_terminator('\0').filter(|file| !REPORTS.contains(file));
        Self { root, files: files.map(str::to_owned).collect() }
    }

    pub(super) fn digest(&self) -> Result<String> {
        let mut digest = Sha256::new();
        // `RMACHINE_IMAGE` is part of the digest, because it replaces the image that is built from this source.
        digest.update(std::env::var_os("RMACHINE_IMAGE").unwrap_or_default().as_encoded_bytes());
        for file in &self.files {
            let (is_executable, content) = match read(&self.root.join(file)) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
                    continue;
                }
                other => other.with_context(|| format!("could not read {file}"))?,
            };
            digest.update(format!("\0{file}\0{is_executable} {}\0", content.len()));
            digest.update(content);
        }
        Ok(digest.finalize()[..6].iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

/// Returns whether a file is executable, and its content. A link's content is its target.
fn read(path: &Path) -> io::Result<(bool, Vec<u8>)> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_symlink() {
        return Ok((false, fs::read_link(path)?.into_os_string().into_encoded_bytes()));
    }
    Ok((metadata.permissions().mode() & 0o100 != 0, fs::read(path)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_but_that_of_a_report_is_other_code() {
        let dir = tempfile::tempdir().unwrap();
        let source = Source::new(dir.path().into(), "a\0b\0CHANGELOG.md\0");
        let mut seen = BTreeSet::new();
        let mut is_new_after = |script: &str| {
            cargo::run(std::process::Command::new("sh").args(["-c", script]).current_dir(&dir)).unwrap();
            seen.insert(source.digest().unwrap())
        };
        for change in ["echo 1 >a", "echo 2 >a", "chmod +x a", "mv a b", "ln -s nowhere a", "rm b"] {
            assert!(is_new_after(change), "{change}");
        }
        assert!(!is_new_after("echo news >CHANGELOG.md"));
    }
}
