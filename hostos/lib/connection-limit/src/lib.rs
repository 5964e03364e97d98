//! Limits a listener's connections, and reserves file descriptors for a daemon's own files.
//!
//! The kernel always hands out the lowest free descriptor. If an accepted socket gets the number N, the process must
//! therefore be using at least N descriptors. Nothing else has to be counted.

mod refusal;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The desired soft limit of open files. It is kept moderate because child processes inherit it, and some programs size
/// their allocations by it.
const DESIRED_DESCRIPTORS: u64 = 65_536;
/// The maximum number of reserved descriptors. The reserve is a quarter of all descriptors, but no more than this.
const MAX_RESERVE: u64 = 1024;
/// The maximum number of refused clients that may be receiving an explanation at the same time. Further clients are
/// just disconnected.
const MAX_EXPLAINED: usize = 8;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Raises the soft limit of open files to 65,536, or as far as the hard limit allows.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let desired = maximum.map_or(DESIRED_DESCRIPTORS, |hard| hard.min(DESIRED_DESCRIPTORS));
    if current.is_some_and(|soft| soft < desired)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(desired), maximum })
    {
        tracing::warn!(%error, "could not raise the limit of open files");
    }
}

/// Why a connection is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Full {
    /// The listener has reached its maximum number of connections.
    #[error("too many connections (the limit is {0}); look for a client that does not close them")]
    Connections(usize),
    /// The process is close to its limit of open files.
    #[error(
        "too many connections for the limit of {0} open files; \
         look for a client that does not close them, or raise LimitNOFILE"
    )]
    Descriptors(u64),
}

/// A slot for one connection. Keep it until the connection is closed.
#[derive(Debug)]
#[must_use = "dropping it frees the connection's place"]
pub struct Permit {
    _slot: OwnedSemaphorePermit,
}

/// The connection limit of a listener. Clones share one count, so a limit can cover several listeners.
#[derive(Debug, Clone)]
pub struct Limit {
    listener: &'static str,
    max: usize,
    privileged: bool,
    slots: Arc<Semaphore>,
    explained: Arc<Semaphore>,
    last_warning: Arc<Mutex<Option<Instant>>>,
}

impl Limit {
    /// Creates a limit of `max` connections. `listener` is the name to use in the log.
    #[must_use]
    pub fn new(listener: &'static str, max: usize) -> Self {
        Self {
            listener,
            max,
            privileged: false,
            slots: Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS))),
            explained: Arc::new(Semaphore::new(MAX_EXPLAINED)),
            last_warning: Arc::default(),
        }
    }

    /// Lets this listener use half of the reserved descriptors, so that clients of other listeners cannot lock out
    /// peers and local administrators.
    #[must_use]
    pub fn privileged(self) -> Self {
        Self { privileged: true, ..self }
    }

    /// Admits or refuses a socket that was just accepted. Refusals are logged at most every ten seconds.
    ///
    /// # Errors
    /// Fails if a limit is reached. Close the socket then, or pass it to [`Limit::refuse`].
    pub fn admit(&self, socket: &impl AsFd) -> Result<Permit, Full> {
        let descriptor = socket.as_fd().as_raw_fd().unsigned_abs().into();
        let admitted = match getrlimit(Resource::Nofile).current {
            Some(files) if is_reserved(descriptor, files, self.privileged) => Err(Full::Descriptors(files)),
            _ => Arc::clone(&self.slots).try_acquire_owned().map_err(|_| Full::Connections(self.max)),
        };
        admitted.map(|_slot| Permit { _slot }).inspect_err(|full| self.warn(full))
    }

    /// Closes the socket, after sending the reason in the client's protocol: HTTP/1, HTTP/2 or TLS.
    pub fn refuse(&self, socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, full: Full) {
        if let Ok(slot) = Arc::clone(&self.explained).try_acquire_owned() {
            // The task is not awaited, because it ends by itself within a second.
            tokio::spawn(async move {
                refusal::send(socket, full).await;
                drop(slot);
            });
        }
    }

    /// Returns the next admitted connection of an HTTP, gRPC or TLS listener, refusing connections over the limit.
    /// Errors of `accept` are logged and retried. Cancel safe.
    ///
    /// ```no_run
    /// # async fn serve(listener: tokio::net::TcpListener) {
    /// let limit = connection_limit::Limit::new("clients", 4096);
    /// let (stream, peer, permit) = limit.accept(|| listener.accept()).await;
    /// # }
    /// ```
    pub async fn accept<S, A, F>(&self, accept: impl Fn() -> F) -> (S, A, Permit)
    where
        S: AsFd + AsyncRead + AsyncWrite + Unpin + Send + 'static,
        F: Future<Output = io::Result<(S, A)>>,
    {
        loop {
            match accept().await {
                Ok((socket, peer)) => match self.admit(&socket) {
                    Ok(permit) => return (socket, peer, permit),
                    Err(full) => self.refuse(socket, full),
                },
                Err(error) => {
                    self.warn(&error);
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    fn warn(&self, error: &dyn std::error::Error) {
        let mut last = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(listener = self.listener, %error, "could not accept a connection");
        }
    }
}

fn is_reserved(descriptor: u64, files: u64, privileged: bool) -> bool {
    let reserve = (files / 4).min(MAX_RESERVE);
    descriptor >= files - if privileged { reserve / 2 } else { reserve }
}
