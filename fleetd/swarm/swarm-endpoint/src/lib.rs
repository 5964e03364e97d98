//! One Docker API for the engines of many machines, as classic swarm served it.
//!
//! An [`Endpoint`] stores nothing: it queries the engines for each request, and remembers their last answers only to
//! route requests and to list the containers of a machine that is down. A [`Cluster`] lists the engines and connects to
//! them. The caller decides which clients may connect.
//!
//! | module | job |
//! | --- | --- |
//! | `api` | routes, and one file for each kind of object |
//! | `schedule` | chooses the machine of a container, without I/O |
//! | `engines`, `engine`, `client` | all engines; the health of one; its responses |
//! | `inventory` | which container is where |
//! | [`port`] | sharing a port with another API, and tunnels to engines |
//!
//! The tests with real engines are in `tests/swarm-tests`.
//!
//! Because the endpoint stores nothing, every manager serves it, even without a quorum. It never copies a worker's
//! image to another machine by itself, because a worker could then run code on a manager.

mod api;
mod client;
mod cluster;
mod engine;
mod engines;
mod inventory;
pub mod port;
mod schedule;
mod settings;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use api::guarded::{Filter, Guard};
pub use cluster::{BoxFuture, Claim, Cluster, Member, Stream};
pub use settings::Settings;

type Result<T = ()> = std::result::Result<T, swarm_api::ApiError>;

/// The Docker API of a cluster. It contacts no engine before its first request.
pub struct Endpoint {
    engines: engines::Engines,
    /// The lock for placing or renaming a container. It is taken before the existing containers are listed, and held
    /// until the change is made. It keeps this endpoint from assigning a name, a port or memory twice.
    placing: tokio::sync::Mutex<()>,
    /// The latest exec ids, each with its machine's id.
    execs: Mutex<VecDeque<(String, String)>>,
}

impl Endpoint {
    /// An endpoint for the members of this cluster.
    pub fn new(cluster: Arc<dyn Cluster>) -> Arc<Self> {
        let (placing, execs) = Default::default();
        Arc::new(Self { engines: engines::Engines::new(cluster), placing, execs })
    }

    /// Serves a client until its connection closes. The client gets full control of every engine.
    pub fn serve(self: Arc<Self>, client: Stream) -> BoxFuture<'static, ()> {
        Box::pin(serve_with(self, client))
    }
}

async fn serve_with(handler: Arc<impl engine_http::Handler>, client: Stream) {
    let (reader, writer) = tokio::io::split(client);
    let limits = engine_http::Limits::default();
    if let Err(error) =
        engine_http::serve_connection(Box::new(reader), Box::new(writer), handler, limits, None).await
    {
        tracing::debug!(%error, "connection ended");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
