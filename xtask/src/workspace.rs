//! The packages of the workspace and their dependencies, as `cargo metadata` reports them.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::cargo;

pub(crate) struct Workspace {
    pub(crate) ours: Vec<Package>,
    pub(crate) theirs: Vec<Package>,
}

#[derive(Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) description: Option<String>,
    pub(crate) license: Option<String>,
    pub(crate) license_file: Option<String>,
    pub(crate) manifest_path: PathBuf,
    pub(crate) dependencies: Vec<Dependency>,
    pub(crate) targets: Vec<Target>,
    /// The package's registry, or `None` for a workspace member.
    source: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// The kind of dependency: `dev`, `build`, or `None` for a normal dependency.
    pub(crate) kind: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) kind: Vec<String>,
    pub(crate) src_path: PathBuf,
    /// Whether the target's unit tests are built.
    pub(crate) test: bool,
}

impl Workspace {
    pub(crate) fn read() -> Result<Self> {
        #[derive(Deserialize)]
        struct Metadata {
            packages: Vec<Package>,
        }
        let platform = format!("--filter-platform={}", images::programs::TARGET);
        let text = cargo::output(&mut cargo::cargo([
            "metadata",
            "--format-version=1",
            "--all-features",
            &platform,
        ]))?;
        let metadata: Metadata =
            serde_json::from_str(&text).context("cargo metadata printed something unexpected")?;
        let (ours, theirs) = metadata.packages.into_iter().partition(|package| package.source.is_none());
        Ok(Self { ours, theirs })
    }
}

impl Package {
    /// Returns the package's directory, relative to the root of the checkout.
    pub(crate) fn directory(&self) -> &Path {
        let directory = self.manifest_path.parent().unwrap_or(Path::new("/"));
        directory.strip_prefix(cargo::root()).unwrap_or(directory)
    }

    /// Returns the package's parent directory, which is its area or a group within the area.
    pub(crate) fn group(&self) -> String {
        let parent = self.directory().parent().filter(|parent| *parent != Path::new(""));
        parent.unwrap_or(self.directory()).display().to_string()
    }

    /// Returns the top-level directory that contains the package.
    pub(crate) fn area(&self) -> String {
        self.directory().iter().next().unwrap_or_default().to_string_lossy().into_owned()
    }
}
