//! The engine's side of swarm mode. fleetd manages the swarm, and this crate finds or starts fleetd and forwards
//! requests to it.
//!
//! The engine and fleetd communicate through `EXEC_ROOT/swarm`:
//!
//! | socket | served by |
//! | --- | --- |
//! | `engine.sock` | the engine, for the agent that runs tasks |
//! | `node.sock` | a fleetd that the engine started for `docker swarm init` or `join`; state in `DATA_ROOT/swarm` |
//! | `cluster.sock` | the host's own fleetd, on a machine of an rmachine cluster |
//!
//! Outside a swarm nothing runs and nothing is polled.

mod process;
mod supervise;

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, Notify};

/// The timeout for the response headers. It is long, because leaving a swarm first stops its containers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

/// Why a request did not reach the swarm.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node is not part of a swarm.
    #[error("This node is not part of a swarm")]
    Inactive,
    /// One of the daemons is not installed.
    #[error(
        "swarm mode needs the program `{program}`, which is neither in {} nor in the engine's PATH: install the \
         package rmachine-daemons, or put fleetd and kvd beside engined (`cargo build -p fleetd -p kvd`)",
        directory.display()
    )]
    NotInstalled {
        /// The name of the missing program.
        program: &'static str,
        /// The directory of the engine's program.
        directory: PathBuf,
    },
    /// fleetd did not come up.
    #[error("could not start fleetd, which serves swarm mode: {0}; see the engine's log")]
    Start(io::Error),
    /// The connection to fleetd broke.
    #[error("fleetd, which serves swarm mode, did not answer: {0}; try again")]
    Connection(#[from] hyper::Error),
    /// fleetd did not answer in time.
    #[error("fleetd, which serves swarm mode, did not answer in time; see the engine's log")]
    Timeout,
}

/// The connection between an engine and its swarm.
#[derive(Debug)]
pub struct Swarm {
    state_dir: PathBuf,
    run_dir: PathBuf,
    /// A lock held while fleetd is started or stopped, and while the membership changes.
    lifecycle: Mutex<()>,
    /// Wakes the supervisor when a fleetd has answered.
    found: Notify,
    /// Whether the engine is stopping, in which case fleetd is not restarted.
    closed: AtomicBool,
}

impl Swarm {
    /// Creates the handle for the engine with these directories, without any I/O.
    #[must_use]
    pub fn new(data_root: &Path, exec_root: &Path) -> Self {
        let state_dir = data_root.join("swarm");
        let run_dir = exec_root.join("swarm");
        Self { state_dir, run_dir, lifecycle: Mutex::default(), found: Notify::new(), closed: false.into() }
    }

    /// Returns the path of the socket on which the engine must serve its API to the swarm agent, and creates the
    /// socket's directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn engine_socket(exec_root: &Path) -> io::Result<PathBuf> {
        let directory = exec_root.join("swarm");
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        Ok(directory.join("engine.sock"))
    }

    /// Forwards a request to fleetd.
    ///
    /// # Errors
    /// Fails if the node is not part of a swarm or fleetd does not respond.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let stream = match self.connect().await {
            Some(stream) => stream,
            None if self.is_member() => self.restart().await?,
            None => return Err(Error::Inactive),
        };
        self.found.notify_one();
        exchange(stream, request).await
    }

    /// Forwards an `init`, `join` or `leave` request to fleetd. Afterwards, fleetd keeps running only if the node is in
    /// a swarm.
    ///
    /// # Errors
    /// Fails if fleetd cannot be started or does not respond.
    pub async fn change_membership(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        self.check_open()?;
        let _lifecycle = self.lifecycle.lock().await;
        let stream = match self.connect().await {
            Some(stream) => stream,
            None if request.uri().path() == "/swarm/leave" && !self.is_member() => {
                return Err(Error::Inactive);
            }
            None => self.start().await?,
        };
        let response = async {
            let (head, body) = exchange(stream, request).await?.into_parts();
            Ok(Response::from_parts(head, body.whole().await?))
        };
        let response = response.await;
        if self.is_member() {
            self.found.notify_one();
        } else {
            self.stop(Duration::ZERO).await;
        }
        response
    }

    /// Returns whether this engine's tasks are currently run by the host's own fleetd, rather than by a fleetd that the
    /// engine started.
    pub async fn is_hosted(&self) -> bool {
        !self.is_member() && UnixStream::connect(self.run_dir.join("cluster.sock")).await.is_ok()
    }

    fn check_open(&self) -> Result<(), Error> {
        match self.closed.load(Ordering::Relaxed) {
            true => Err(Error::Start(io::Error::other("the engine is stopping"))),
            false => Ok(()),
        }
    }

    async fn restart(&self) -> Result<UnixStream, Error> {
        self.check_open()?;
        let _lifecycle = self.lifecycle.lock().await;
        match self.connect().await {
            Some(stream) => Ok(stream),
            None if self.is_member() => self.start().await,
            None => Err(Error::Inactive),
        }
    }

    /// Returns whether this engine has become a swarm node through `init` or `join`.
    fn is_member(&self) -> bool {
        self.state_dir.join("node.json").exists()
    }

    fn node_socket(&self) -> PathBuf {
        self.run_dir.join("node.sock")
    }

    async fn connect(&self) -> Option<UnixStream> {
        match UnixStream::connect(self.node_socket()).await {
            Ok(stream) => Some(stream),
            Err(_) if self.is_member() => None,
            Err(_) => UnixStream::connect(self.run_dir.join("cluster.sock")).await.ok(),
        }
    }
}

async fn exchange(stream: UnixStream, request: Request<Bytes>) -> Result<Response<Body>, Error> {
    let response = net_transport::client::exchange(Box::new(stream), request);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await;
    Ok(response.map_err(|_| Error::Timeout)??.map(|incoming| Body { incoming }))
}

/// The body of a response, which may be endless.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
}

impl Body {
    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        Ok(self.incoming.frame().await.transpose()?.and_then(|frame| frame.into_data().ok()))
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub async fn whole(self) -> Result<Bytes, Error> {
        Ok(self.incoming.collect().await?.to_bytes())
    }
}
