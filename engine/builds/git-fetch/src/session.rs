//! The state that all connections of one fetch share: the caller's `Environment`, the timeout and the count of received
//! bytes.

use std::cell::Cell;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::Environment;
use crate::remote::Remote;

/// How long a server may send nothing before the fetch fails. Servers send keep-alive packets while they prepare a
/// pack.
const LONGEST_SILENCE: Duration = Duration::from_secs(120);
const CANCELLATION_CHECK: Duration = Duration::from_millis(100);

pub(crate) struct Session<'a> {
    pub environment: &'a dyn Environment,
    /// The repository that the user named, as opposed to its submodules.
    pub main: &'a Remote,
    received: Cell<u64>,
    room: Cell<u64>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(environment: &'a dyn Environment, main: &'a Remote) -> Self {
        Self { environment, main, received: Cell::new(0), room: Cell::new(environment.room()) }
    }

    /// Blocks until one network operation completes.
    pub(crate) fn wait<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        tokio::runtime::Handle::current().block_on(async {
            let mut step = std::pin::pin!(step);
            let started = Instant::now();
            while started.elapsed() < LONGEST_SILENCE {
                self.check_cancelled()?;
                if let Ok(result) = tokio::time::timeout(CANCELLATION_CHECK, &mut step).await {
                    return Ok(result);
                }
            }
            Err(io::Error::other("the server has sent nothing for two minutes"))
        })
    }

    pub(crate) fn check_cancelled(&self) -> io::Result<()> {
        if self.environment.cancelled().load(Ordering::Relaxed) {
            return Err(io::Error::other("context canceled"));
        }
        Ok(())
    }

    pub(crate) fn count_received(&self, bytes: usize) -> io::Result<()> {
        self.received.set(self.received.get() + bytes as u64);
        self.environment.progress(self.received.get());
        self.reserve(bytes)
    }

    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        let full = || io::Error::other("no space left on the engine's disk; run `docker system prune`");
        self.room.set(self.room.get().checked_sub(bytes as u64).ok_or_else(full)?);
        Ok(())
    }
}
