//! Implements Kubernetes' container runtime interface (CRI v1) on top of engine-daemon.
//!
//! kubelet creates a *sandbox* for each pod, which holds its namespaces and address, and then the pod's containers
//! inside it. The runtime never restarts anything: kubelet lists everything each second and acts on what it finds.
//! Those lists are answered from memory.
//!
//! Sandboxes and containers run under shims like Docker's containers and use the same image store, but have records
//! of their own, so the Docker API neither shows nor stops them. They outlive the engine. The crate listens on no unix
//! socket: engined hands it connections. engined's `cri` tests drive it as kubelet does.

mod cadvisor;
mod containers;
mod images;
mod launch;
mod listing;
mod methods;
mod network;
mod records;
mod recover;
mod sandboxes;
mod shutdown;
mod state;
mod stats;
mod status;
mod streaming;
mod translate;
mod variable;

/// The protobuf messages of CRI, which clients can use too, and of the engine's records.
pub mod proto {
    pub use crate::variable::KeyValue;

    include!(concat!(env!("OUT_DIR"), "/cri.rs"));
}

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use engine_daemon::{BoxFuture, Daemon};
use engine_grpc::{Code, Status};
use engine_host::clock::now;
use tokio::net::UnixStream;

/// The name of the socket in the engine's exec root.
pub const SOCKET: &str = "cri.sock";

type Result<T, E = Status> = std::result::Result<T, E>;

/// The pods of one engine.
pub struct Cri {
    daemon: Arc<Daemon>,
    index: Mutex<state::Index>,
    network: network::Network,
    accounts: launch::AccountCache,
    streaming: streaming::Server,
    layers: stats::Layers,
    /// A lock that is held while an image is removed.
    image_removal: Mutex<()>,
    /// Whether containers are exiting because the machine is shutting down.
    is_going_down: AtomicBool,
}

impl Cri {
    /// Takes over the pods of the previous engine process. If there are none, the cost is one failed directory lookup.
    pub fn open(daemon: Arc<Daemon>) -> BoxFuture<'static, Arc<Cri>> {
        Box::pin(async move {
            let cri = Arc::new(Cri {
                daemon,
                index: Mutex::default(),
                network: network::Network::default(),
                accounts: launch::AccountCache::default(),
                streaming: streaming::Server::default(),
                layers: stats::Layers::default(),
                image_removal: Mutex::default(),
                is_going_down: AtomicBool::new(false),
            });
            recover::recover(&cri).await;
            cri
        })
    }

    /// Serves a connection until it closes.
    pub fn serve(self: Arc<Self>, stream: UnixStream) -> BoxFuture<'static, ()> {
        Box::pin(engine_grpc::serve(stream, move |call| methods::answer(self.clone(), call)))
    }
}

/// Converts an engine error to the closest gRPC status.
fn failure(error: impl Into<engine_types::Error>) -> Status {
    let error = error.into();
    let code = match error.status.as_u16() {
        400 => Code::InvalidArgument,
        404 => Code::NotFound,
        409 => Code::FailedPrecondition,
        _ => Code::Unknown,
    };
    Status::new(code, error.message)
}

fn invalid(message: impl Into<String>) -> Status {
    Status::new(Code::InvalidArgument, message)
}

/// Returns the gRPC status for a failed file operation.
fn file_error(action: &str, path: &std::path::Path, error: &std::io::Error) -> Status {
    Status::failed(format!("could not {action} {}: {error}", path.display()))
}
