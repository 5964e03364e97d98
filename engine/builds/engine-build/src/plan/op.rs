//! An operation describes how a build step changes files, after all variables have been expanded.
//!
//! An operation's JSON is part of its cache key, so the JSON must contain exactly the data that affects the result. An
//! operation refers to other file trees by their position in the step's inputs, never by a stage's name.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use engine_image::digest::Hasher;
use engine_image::{Digest, dirfd};
use git_fetch::Address;
use serde::Serialize;

use super::mode::Chmod;

/// A version that is part of every cache key. Change it when the result of an operation changes, to invalidate cached
/// results.
const RULES: &str = "step.v2";

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) enum Op {
    Run(Run),
    Copy(Copy),
    /// `WORKDIR`: creates the missing directories, owned by the given user.
    MakeDirectory {
        path: String,
        user: String,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Run {
    pub args: Vec<String>,
    pub env: Vec<String>,
    #[serde(skip)]
    pub proxy_env: Vec<String>,
    pub directory: String,
    pub user: String,
    pub hostname: String,
    /// The network mode: `none`, `host`, or empty for the build's network.
    pub network: String,
    pub sandbox: Sandbox,
    pub mounts: Vec<Mount>,
}

/// The options of the build that a command can observe.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Sandbox {
    /// The build's network. Empty if the build uses the default network, or if the step selects a network itself.
    pub network: String,
    /// The host names from `--add-host`. Their addresses are left out because, as in BuildKit, they may change between
    /// builds.
    pub hosts: BTreeSet<String>,
    pub shm_size: i64,
    /// The ulimits, each as JSON. They form a set because clients send them in any order.
    pub ulimits: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Mount {
    /// The absolute mount point. Empty for a secret that is passed only as a variable.
    pub target: String,
    pub kind: MountKind,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) enum MountKind {
    Bind {
        source: Selection,
        writable: bool,
    },
    Cache {
        id: String,
        sharing: Sharing,
        /// The owner and mode of the cache directory. If `None`, they are copied from the directory that provides the
        /// cache's initial content.
        access: Option<Access>,
        seed: Option<Selection>,
        /// The part of the cache to mount; empty for all of it.
        subdirectory: String,
        writable: bool,
    },
    Secret {
        id: String,
        variable: Option<String>,
        required: bool,
        access: Access,
    },
    Ssh {
        id: String,
        required: bool,
        access: Access,
    },
    /// A tmpfs of `size` bytes. A size of 0 selects the kernel's default.
    Tmpfs {
        size: u64,
    },
    /// A here-document that begins with `#!`, mounted as a script file.
    Script(String),
}

/// What happens when another step uses a cache mount at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) enum Sharing {
    Shared,
    /// The second step gets a directory of its own.
    Private,
    /// The second step waits.
    Locked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Access {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Copy {
    pub sources: Vec<CopySource>,
    /// The absolute destination. A trailing slash means a directory.
    pub destination: String,
    pub chown: String,
    pub chmod: Option<Chmod>,
    /// Whether `--link` was given.
    pub link: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) enum CopySource {
    Files {
        selection: Selection,
        unpack: bool,
    },
    Inline {
        name: String,
        content: String,
    },
    Url {
        url: String,
        checksum: Option<Digest>,
        unpack: bool,
    },
    /// A git repository. The cache key uses the revision that the address resolves to.
    Git {
        #[serde(skip)]
        address: Arc<Address>,
        exclude: Vec<String>,
    },
}

/// Files of one of the step's inputs.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Selection {
    pub input: usize,
    /// The relative, normalised path. Empty selects everything.
    pub path: String,
    pub wildcards: bool,
    /// The pivot for `--parents`: a pattern for the directories that `path` is relative to. The directory structure
    /// below the pivot is preserved in the copy.
    pub pivot: Option<String>,
    pub exclude: Vec<String>,
}

/// An input whose content affects the result of an operation.
pub(crate) enum Dependency<'a> {
    Files(&'a Selection),
    Url(&'a str),
    Git(&'a Address),
}

impl Dependency<'_> {
    /// Returns the index of the step's input that this dependency reads.
    pub(crate) fn input(&self) -> Option<usize> {
        match self {
            Self::Files(selection) => Some(selection.input),
            Self::Url(_) | Self::Git(_) => None,
        }
    }
}

impl Op {
    pub(crate) fn dependencies(&self) -> Vec<Dependency<'_>> {
        match self {
            Self::Run(run) => run.mounts.iter().filter_map(Mount::selection).map(Dependency::Files).collect(),
            Self::Copy(copy) => copy.sources.iter().filter_map(CopySource::dependency).collect(),
            Self::MakeDirectory { .. } => Vec::new(),
        }
    }

    /// The cache key of this operation on `parent`, given the digests of its dependencies in order.
    pub(crate) fn key(&self, parent: &Digest, dependencies: &[Digest]) -> Digest {
        digest_of(&(RULES, parent, self, dependencies))
    }
}

/// The digest of a value's JSON.
pub(crate) fn digest_of(value: &impl Serialize) -> Digest {
    let mut hasher = Hasher::new();
    hasher.update(&serde_json::to_vec(value).expect("plain values"));
    hasher.finish()
}

impl Mount {
    fn selection(&self) -> Option<&Selection> {
        match &self.kind {
            MountKind::Bind { source, .. } => Some(source),
            MountKind::Cache { seed, .. } => seed.as_ref(),
            MountKind::Secret { .. }
            | MountKind::Ssh { .. }
            | MountKind::Tmpfs { .. }
            | MountKind::Script(_) => None,
        }
    }
}

impl CopySource {
    fn dependency(&self) -> Option<Dependency<'_>> {
        match self {
            Self::Files { selection, .. } => Some(Dependency::Files(selection)),
            Self::Url { url, checksum: None, .. } => Some(Dependency::Url(url)),
            Self::Git { address, .. } => Some(Dependency::Git(address)),
            Self::Url { checksum: Some(_), .. } | Self::Inline { .. } => None,
        }
    }
}

impl Selection {
    /// Selects one path of an input, without expanding wildcards.
    pub(crate) fn of(input: usize, path: &str) -> Self {
        Self { input, path: relative(path), ..Self::default() }
    }

    /// The path to request from a client; empty for everything.
    pub(crate) fn requested(&self) -> String {
        let whole = format!("{}/{}", self.pivot.as_deref().unwrap_or_default(), self.path);
        // Clients do not support `**` in a requested path, so request the directory above the first `**`.
        let parts: Vec<&str> = whole.split('/').take_while(|part| !part.contains("**")).collect();
        relative(&parts.join("/"))
    }
}

/// Normalises a path and removes its leading slash. `..` stops at the root.
pub(crate) fn relative(path: &str) -> String {
    dirfd::clean(Path::new(path)).to_string_lossy().into_owned()
}

/// Normalises a path, resolving it against `directory` if it is relative.
pub(crate) fn absolute(directory: &str, path: &str) -> String {
    format!("/{}", dirfd::clean(&Path::new(directory).join(path)).display())
}
