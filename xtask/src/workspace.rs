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
    /// The registry; ours have none.
    source: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `dev` or `build`.
    pub(crate) kind: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) kind: Vec<String>,
    pub(crate) src_path: PathBuf,
    /// Whether its unit tests are built.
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
    /// From the root of the checkout.
    pub(crate) fn directory(&self) -> &Path {
        let directory = self.manifest_path.parent().unwrap_or(Path::new("/"));
        directory.strip_prefix(cargo::root()).unwrap_or(directory)
    }

    /// The directory that holds it and its siblings: its area, or a group in that.
    pub(crate) fn group(&self) -> String {
        let parent = self.directory().parent().filter(|parent| *parent != Path::new(""));
        parent.unwrap_or(self.directory()).display().to_string()
    }

    /// The top-level directory that it is in.
    pub(crate) fn area(&self) -> String {
        self.directory().iter().next().unwrap_or_default().to_string_lossy().into_owned()
    }
}
