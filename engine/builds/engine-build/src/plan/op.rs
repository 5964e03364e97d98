//! Operations: what a step does to files, with every variable expanded.
//!
//! An operation's JSON is part of its cache key, so it holds all that decides the result and nothing else. Other
//! file trees are named by their position in the step's inputs, never by a stage's name.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use engine_image::digest::Hasher;
use engine_image::{Digest, dirfd};
use git_fetch::Address;
use serde::Serialize;

use super::mode::Chmod;

/// Part of every key. Change it when an operation gets another result, so that no cache serves the old one.
const RULES: &str = "step.v2";

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) enum Op {
    Run(Run),
    Copy(Copy),
    /// `WORKDIR`: the directories that are missing, owned by this user.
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
    /// `none`, `host`, or empty for the build's own.
    pub network: String,
    pub sandbox: Sandbox,
    pub mounts: Vec<Mount>,
}

/// The options of the build that a command can observe.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Sandbox {
    /// Empty for the default one, and if the step names its own.
    pub network: String,
    /// The names of `--add-host`. As in BuildKit, their addresses may change between builds.
    pub hosts: BTreeSet<String>,
    pub shm_size: i64,
    /// As JSON; clients send them in any order.
    pub ulimits: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Mount {
    /// Absolute. Empty for a secret that is only a variable.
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
        /// `None` for that of the seed.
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
    /// `size` in bytes; 0 for the kernel's default.
    Tmpfs {
        size: u64,
    },
    /// A here-document that begins with `#!`.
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
    /// Absolute; a slash at the end means a directory.
    pub destination: String,
    pub chown: String,
    pub chmod: Option<Chmod>,
    /// `--link`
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
    /// The address counts for the key by what it resolves to.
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
    /// Relative and clean; empty for everything.
    pub path: String,
    pub wildcards: bool,
    /// `--parents`: `path` starts at the directories that match this, and those below them are kept.
    pub pivot: Option<String>,
    pub exclude: Vec<String>,
}

/// Something whose content an operation depends on.
pub(crate) enum Dependency<'a> {
    Files(&'a Selection),
    Url(&'a str),
    Git(&'a Address),
}

impl Dependency<'_> {
    /// Which of the step's inputs it reads.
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
    /// One path, taken literally.
    pub(crate) fn of(input: usize, path: &str) -> Self {
        Self { input, path: relative(path), ..Self::default() }
    }

    /// The path to request from a client; empty for everything.
    pub(crate) fn requested(&self) -> String {
        let whole = format!("{}/{}", self.pivot.as_deref().unwrap_or_default(), self.path);
        // Clients do not know `**` here.
        let parts: Vec<&str> = whole.split('/').take_while(|part| !part.contains("**")).collect();
        relative(&parts.join("/"))
    }
}

/// Clean, and without a leading slash. `..` stops at the root.
pub(crate) fn relative(path: &str) -> String {
    dirfd::clean(Path::new(path)).to_string_lossy().into_owned()
}

/// Clean, counted from `directory` unless it is absolute.
pub(crate) fn absolute(directory: &str, path: &str) -> String {
    format!("/{}", dirfd::clean(&Path::new(directory).join(path)).display())
}
