//! The release under test, for machines that are started without `rmachine`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// A directory with a kernel, an initramfs, a script for iPXE and a manifest.
pub struct Release {
    dir: PathBuf,
    manifest: serde_json::Value,
}

impl Release {
    /// Finds the release in `RMACHINE_IMAGE`, or else beside the `rmachine` under test.
    ///
    /// # Errors
    /// The release is missing, or its manifest is unreadable.
    pub fn find() -> Result<Self> {
        let given = std::env::var_os("RMACHINE_IMAGE").map(PathBuf::from);
        let program = std::env::var_os("RMACHINE_BIN").map(PathBuf::from);
        let built = program.as_deref().and_then(built_beside);
        let dir = given.or(built).context("no release: run `cargo xtask image`, or set RMACHINE_IMAGE")?;
        Self::open(dir)
    }

    /// Finds the `metal` release: the release under test, or else the directory `metal` beside it.
    ///
    /// # Errors
    /// The release is missing, or its manifest is unreadable.
    pub fn metal() -> Result<Self> {
        let release = Self::find()?;
        if release.word("flavor") == "metal" {
            return Ok(release);
        }
        Self::open(release.dir.with_file_name("metal")).context("run `cargo xtask image --flavor metal`")
    }

    /// Finds the release in the directory `vm-arm64` beside the release under test.
    ///
    /// # Errors
    /// The release is missing, or its manifest is unreadable.
    pub fn arm64() -> Result<Self> {
        Self::open(Self::find()?.dir.with_file_name("vm-arm64"))
            .context("run `cargo xtask image --arch arm64`")
    }

    fn open(dir: PathBuf) -> Result<Self> {
        let text = std::fs::read(dir.join("manifest.json")).context("the release has no manifest")?;
        Ok(Self { manifest: serde_json::from_slice(&text).context("the manifest does not parse")?, dir })
    }

    /// Returns the path of the file with this role in the manifest: `kernel` or `initramfs`.
    #[must_use]
    pub fn file(&self, role: &str) -> PathBuf {
        self.dir.join(self.word(role))
    }

    /// The directory of the release.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a string field of the manifest, such as `cmdline`.
    #[must_use]
    pub fn word(&self, key: &str) -> &str {
        self.manifest[key].as_str().unwrap_or_default()
    }
}

fn built_beside(program: &Path) -> Option<PathBuf> {
    let candidates = program.ancestors().map(|dir| dir.join("image/vm"));
    candidates.into_iter().find(|dir| dir.join("manifest.json").exists())
}
