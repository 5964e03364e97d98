//! The input and output types of [`Solver::solve`](super::Solver::solve).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use engine_image::Digest;
use engine_image::registry::Auth;

use super::{Directory, Solved};
use crate::{BoxFuture, BuildOptions, StepStream};

/// A request to build a Dockerfile.
#[derive(Clone)]
#[non_exhaustive]
pub struct Request {
    /// The build options. The solver reads `dockerfile`, `build_args`, `labels`, `target`, `platform`, `no_cache`,
    /// `pull`, `cache_from`, the network and the resource limits. The caller applies the tags.
    pub options: BuildOptions,
    /// The platforms to build for. With two or more, the target is built for each, and `options.platform` is ignored.
    pub platforms: Vec<String>,
    /// Stages that ignore the cache although `options.no_cache` is not set.
    pub no_cache_stages: BTreeSet<String>,
    pub context: Source,
    /// The subdirectory of a remote context that steps see. The Dockerfile's path stays relative to the context's root.
    pub context_subdirectory: String,
    /// The client's directory that contains the Dockerfile, or `None` if the Dockerfile is in the build context.
    pub dockerfile_directory: Option<String>,
    /// Contexts that replace the stage or image of the same name. In a multi-platform build, `NAME::PLATFORM` applies
    /// to one platform only.
    pub named_contexts: BTreeMap<String, Source>,
    /// Whether the build has the `network.host` entitlement, which `RUN --network=host` needs.
    pub allow_host_network: bool,
}

impl Default for Request {
    fn default() -> Self {
        Self {
            options: BuildOptions::default(),
            platforms: Vec::new(),
            no_cache_stages: BTreeSet::new(),
            context: Source::Local("context".into()),
            context_subdirectory: String::new(),
            dockerfile_directory: Some("dockerfile".into()),
            named_contexts: BTreeMap::new(),
            allow_host_network: false,
        }
    }
}

/// Where the files of a context come from.
#[derive(Clone)]
#[non_exhaustive]
pub enum Source {
    /// A directory on the client, identified by the name that is passed to [`Client`].
    Local(String),
    /// Files that are already on the engine's disk, such as an [unpacked](Directory::unpack) archive.
    Directory(Directory),
    /// An image reference, without `docker-image://`.
    Image(String),
    /// A git repository, or an archive or a Dockerfile on an HTTP server.
    Url(String),
    /// The result of another build.
    Solved(Arc<Solved>),
}

/// The part of a directory that a build needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// The patterns of the ignore file, in order, with their `!`.
    pub exclude: Vec<String>,
    /// The paths to include, along with the targets of any links among them. Wildcards are allowed. An empty list
    /// includes everything.
    pub follow: Vec<String>,
}

/// A connection that a step made to the socket of its ssh mount.
pub type AgentConnection = tokio::net::UnixStream;

/// The client of a build. Errors are messages for the user.
pub trait Client: Send + Sync {
    /// Reads small files of a directory, in the order of `paths`. A missing file gives `None`.
    fn read_files<'a>(
        &'a self,
        directory: &'a str,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, String>>;

    /// Copies a client's directory to the engine's disk. The copy may include paths that are not in `filter.follow`,
    /// but no paths that `filter.exclude` excludes. The copy must not change until the last clone of the result is
    /// dropped. `transferred` is called with the number of bytes so far.
    fn fetch<'a>(
        &'a self,
        directory: &'a str,
        filter: &'a Filter,
        transferred: &'a (dyn Fn(u64) + Send + Sync),
    ) -> BoxFuture<'a, Result<Directory, String>>;

    /// Fetches a secret. Returns `None` if the client has no such secret.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>>;

    /// Whether the client forwards an ssh agent by this name.
    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool>;

    /// Relays one connection from a step to the client's ssh agent, until either side closes it.
    fn forward_agent<'a>(
        &'a self,
        id: &'a str,
        connection: AgentConnection,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Returns the credentials for a registry, or anonymous access if there are none. `domain` comes from
    /// `Reference::domain`.
    fn credentials<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Auth>;
}

/// One message about a running build.
#[derive(Debug, Clone, PartialEq)]
pub enum Progress {
    /// The state of a step, sent in full whenever it changes.
    Vertex(Vertex),
    Status(Status),
    Log {
        vertex: Digest,
        stream: StepStream,
        bytes: Vec<u8>,
    },
    Warning {
        vertex: Digest,
        message: String,
        location: Option<Location>,
    },
}

/// Receives progress from any thread. Must not block for long.
pub type ProgressSink = Arc<dyn Fn(Progress) + Send + Sync>;

/// One step, as the client lists it.
#[derive(Debug, Clone, PartialEq)]
pub struct Vertex {
    pub digest: Digest,
    pub inputs: Vec<Digest>,
    pub name: String,
    pub cached: bool,
    pub started: Option<SystemTime>,
    pub completed: Option<SystemTime>,
    pub error: Option<String>,
}

/// A transfer within a step.
#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    pub vertex: Digest,
    /// The displayed text, which also identifies the transfer.
    pub id: String,
    pub current: u64,
    /// The total size, or 0 if it is unknown.
    pub total: u64,
    pub started: SystemTime,
    pub completed: Option<SystemTime>,
}

/// Lines of a Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub filename: String,
    /// The text of the whole Dockerfile.
    pub text: Arc<str>,
    /// The range of lines, starting at 1.
    pub lines: std::ops::RangeInclusive<usize>,
}

/// Why a build failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct SolveError {
    pub message: String,
    pub location: Option<Location>,
}

impl From<String> for SolveError {
    fn from(message: String) -> Self {
        Self { message, location: None }
    }
}
