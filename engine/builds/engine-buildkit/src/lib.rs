//! Serves the BuildKit protocol that buildx and compose use, and runs the builds with engine-build's solver.
//!
//! To build a Dockerfile, a client sends only options and no LLB, so this crate has no LLB solver. A build has three
//! parts:
//!
//! 1. The client opens a *session* (`POST /session`, or the stream `Control/Session`). In the session, the **client**
//!    is the gRPC server, and serves its files, secrets, ssh agents and credentials.
//! 2. The client makes two calls on a control connection (`POST /grpc`). `Control/Solve` names the outputs and lasts
//!    for the whole *job*. `Control/Status` streams the job's progress.
//! 3. The client calls the gateway's `Solve` with the options of the Dockerfile frontend, and the gateway's `Return`
//!    with the result to export.
//!
//! The calls of a build start concurrently and arrive in any order. This crate does not listen on a socket: engined
//! passes connections to it.

mod control;
mod emulators;
mod export;
mod files;
mod frontend;
mod gateway;
mod http_build;
mod job;
mod messages;
mod progress;
mod rendezvous;
mod session;
mod usage;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use engine_build::BoxFuture;
use engine_build::solve::{Request, Solved, Solver};
use engine_image::registry::Auth;
use engine_image::{Reference, Sink};

use engine_grpc::{self as grpc, Call, Code, Status};
use rendezvous::Rendezvous;

pub use engine_build::solve::CacheRecord as Record;
pub use engine_grpc::Transport;
pub use http_build::{Archive, HttpBuild};
pub use session::SessionHead;
pub use usage::{PruneOptions, RecordFilter};

/// The interface that the BuildKit protocol needs from the engine.
pub trait Engine: Send + Sync {
    fn solver(&self) -> Solver;

    /// Returns the addresses that `host-gateway` resolves to in `--add-host`.
    fn host_gateways(&self) -> Vec<IpAddr>;

    /// Pushes a tag, as `POST /images/NAME/push` does.
    fn push(
        &self,
        reference: Reference,
        auth: Auth,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<(), String>>;

    /// Counts a finished build in the metrics.
    fn count_build(&self, succeeded: bool);
}

/// The state that all connections to one engine share.
pub struct State {
    sessions: Rendezvous<session::Session>,
    jobs: Rendezvous<job::Job>,
    feeds: Rendezvous<job::Feed>,
    results: Rendezvous<Solved>,
    http_builds: Rendezvous<http_build::Handle>,
    contexts: Arc<files::Contexts>,
}

impl State {
    /// Creates the state. Contexts are kept in `directory`, which is created on demand. Its current contents are
    /// deleted.
    pub fn new(directory: PathBuf) -> Arc<State> {
        Arc::new(State {
            sessions: Rendezvous::new("session"),
            jobs: Rendezvous::new("build"),
            feeds: Rendezvous::new("build"),
            results: Rendezvous::new("build result"),
            http_builds: Rendezvous::new("build"),
            contexts: files::Contexts::open(directory),
        })
    }
}

/// The builder of an engine, as BuildKit's clients see it. Cheap to clone.
#[derive(Clone)]
pub struct BuildKit {
    state: Arc<State>,
    engine: Arc<dyn Engine>,
}

impl BuildKit {
    pub fn new(state: Arc<State>, engine: Arc<dyn Engine>) -> BuildKit {
        BuildKit { state, engine }
    }

    /// Serves a control connection until it closes, which cancels its builds.
    pub async fn serve_control(&self, transport: impl Transport) {
        grpc::serve(transport, |call| self.clone().route(call)).await;
    }

    /// Makes a client session available to builds until its connection closes.
    pub async fn serve_session(&self, head: SessionHead, transport: impl Transport) {
        if let Err(status) = session::serve(&self.state, head, transport).await {
            tracing::debug!(error = status.message, "session refused");
        }
    }

    /// Lists all records of the build cache. This call blocks.
    pub fn usage(&self) -> Vec<Record> {
        [self.engine.solver().usage(), self.state.contexts.records()].concat()
    }

    /// Removes records and returns them. Blocks.
    pub fn prune(&self, options: &PruneOptions) -> Vec<Record> {
        let (free_space, _) = self.state.contexts.space();
        let chosen = options.choose(self.usage(), free_space, SystemTime::now());
        let mut removed = self.state.contexts.remove(|record| chosen.contains(&record.id));
        removed.extend(self.engine.solver().prune(&chosen));
        removed
    }

    async fn route(self, mut call: Call) -> Result<(), Status> {
        let path = std::mem::take(&mut call.method);
        let result = match path.rsplit_once('/') {
            Some(("/moby.buildkit.v1.Control", method)) => control::handle(&self, method, &mut call).await,
            Some(("/moby.buildkit.v1.frontend.LLBBridge", method)) => {
                gateway::handle(&self, method, &mut call).await
            }
            _ => Err(Status::new(Code::Unimplemented, format!("unknown method {path}"))),
        };
        tracing::debug!(
            method = path,
            error = result.as_ref().err().map(|status| &status.message),
            "gRPC call"
        );
        result
    }

    async fn solve(
        &self,
        request: Request,
        client: session::SessionClient,
        reporter: &progress::Reporter,
    ) -> Result<Arc<Solved>, Status> {
        let solved = self.engine.solver().solve(request, Arc::new(client), reporter.sink()).await;
        self.engine.count_build(solved.is_ok());
        solved.map_err(progress::status_of)
    }
}
