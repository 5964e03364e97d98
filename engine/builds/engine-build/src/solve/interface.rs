//! What a caller of [`Solver::solve`](super::Solver::solve) provides and receives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use engine_image::Digest;
use engine_image::registry::Auth;

use super::{Directory, Solved};
use crate::{BoxFuture, BuildOptions, StepStream};

/// What to build.
#[derive(Clone)]
#[non_exhaustive]
pub struct Request {
    /// The solver reads `dockerfile`, `build_args`, `labels`, `target`, `platform`, `no_cache`, `pull`,
    /// `cache_from`, and the network and the limits of steps. Tags are the caller's.
    pub options: BuildOptions,
    /// With two or more, the target is built for each, and `options.platform` is not read.
    pub platforms: Vec<String>,
    /// Stages that ignore the cache although `options.no_cache` is not set.
    pub no_cache_stages: BTreeSet<String>,
    pub context: Source,
    /// The part of a remote context that steps see. The Dockerfile's path still counts from the top.
    pub context_subdirectory: String,
    /// The client's directory that has the Dockerfile; `None` if it is in the context.
    pub dockerfile_directory: Option<String>,
    /// These replace the stage or image of the same name. With several platforms, `NAME::PLATFORM` does for one.
    pub named_contexts: BTreeMap<String, Source>,
    /// The entitlement `network.host`, which `RUN --network=host` needs.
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
    /// A directory of the client, by the name that [`Client`] is called with.
    Local(String),
    /// Files that are here already, such as an [unpacked](Directory::unpack) archive.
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
    /// Paths, with wildcards, and what links among them lead to. Empty means everything.
    pub follow: Vec<String>,
}

/// A connection that a step made to the socket of its ssh mount.
pub type AgentConnection = tokio::net::UnixStream;

/// The client of a build. Errors are sentences for the user.
pub trait Client: Send + Sync {
    /// Small files of a directory, in the order of `paths`; `None` for one that does not exist.
    fn read_files<'a>(
        &'a self,
        directory: &'a str,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, String>>;

    /// Brings a directory to this disk. It may hold more than `filter.follow` asks for, but nothing that
    /// `filter.exclude` excludes, and must not change until the last clone of the result is dropped.
    /// `transferred` takes the number of bytes so far.
    fn fetch<'a>(
        &'a self,
        directory: &'a str,
        filter: &'a Filter,
        transferred: &'a (dyn Fn(u64) + Send + Sync),
    ) -> BoxFuture<'a, Result<Directory, String>>;

    /// `None` if the client has no such secret.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>>;

    /// Whether the client forwards an ssh agent by this name.
    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool>;

    /// Relays one connection of a step to that agent, until either side closes it.
    fn forward_agent<'a>(
        &'a self,
        id: &'a str,
        connection: AgentConnection,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Credentials for a registry, named as `Reference::domain` names it; anonymous if there are none.
    fn credentials<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Auth>;
}

/// One message about a running build.
#[derive(Debug, Clone, PartialEq)]
pub enum Progress {
    /// Sent in full whenever it changes.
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
    /// The text shown, which also identifies it.
    pub id: String,
    pub current: u64,
    /// 0 if unknown.
    pub total: u64,
    pub started: SystemTime,
    pub completed: Option<SystemTime>,
}

/// Lines of a Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub filename: String,
    /// The whole file.
    pub text: Arc<str>,
    /// From 1.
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
