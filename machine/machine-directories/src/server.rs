//! The server interface that transports use, and the thread that watches for file changes between requests.

use std::io::{self, IoSlice, IoSliceMut, Read as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};

use crate::export::Export;
use crate::frames::HEADER;
use crate::session::{Data, Done, LARGEST_TRANSFER, PAUSE, Session};
use crate::tree::Transport;
use crate::wire::{Reply, Request, opcode};

/// The number of bytes in a `WRITE` request before its data.
const WRITE_HEADER: usize = HEADER + 40;
/// The interval for checking that sources are still at their paths, and for repeating an unanswered notification.
const TICK_MILLISECONDS: u16 = 1000;

/// Answers FUSE requests for any number of shares. Each share is an entry in the filesystem's root directory, named
/// after the share's number.
///
/// The machine must mount the filesystem with `default_permissions`, and must replay changes as `hostos_api::changes`
/// describes.
#[derive(Clone)]
pub struct Server {
    session: Arc<Mutex<Session>>,
}

/// The outcome of handling a request.
pub enum Handled {
    /// This many bytes of the reply were written, or 0 if the request takes no reply.
    Done(usize),
    /// The request is slow. Run this closure on another thread to get the reply.
    Later(Box<dyn FnOnce() -> Vec<u8> + Send>),
}

impl Server {
    /// Creates a server without shares. `ring` is called from another thread when changes are waiting to be replayed,
    /// and again every second until the machine fetches them.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn new(ring: impl Fn() + Send + 'static) -> io::Result<Self> {
        Self::start(Transport::Virtiofs, move |_| ring())
    }

    pub(crate) fn start(transport: Transport, ring: impl Fn(&Self) + Send + 'static) -> io::Result<Self> {
        let (waker, woken) = UnixStream::pair()?;
        waker.set_nonblocking(true)?;
        woken.set_nonblocking(true)?;
        let session = Session::new(transport, waker);
        let events = session.tree.nodes.watch.events.clone();
        let session = Arc::new(Mutex::new(session));
        let weak = Arc::downgrade(&session);
        thread::Builder::new()
            .name("watch".into())
            .spawn(move || watch(&weak, &woken, events.as_deref(), ring))?;
        Ok(Self { session })
    }

    pub(crate) fn session(&self) -> MutexGuard<'_, Session> {
        lock(&self.session)
    }

    /// Shares a directory or a regular file. `source` must be canonical. The share follows that path: when the file is
    /// replaced, the machine sees the new one. The machine cannot enter the `hidden` directories that lie below
    /// `source`.
    ///
    /// # Errors
    /// Fails if `number` is taken. Also fails if `source` cannot be opened, contains a symbolic link, or is neither a
    /// directory nor a regular file.
    pub fn add(&self, number: u32, source: &Path, read_only: bool, hidden: &[PathBuf]) -> io::Result<()> {
        let mut session = self.session();
        session.wake_watcher();
        Ok(session.tree.add(Export::new(number, source, read_only, hidden))?)
    }

    /// Removes a share and revokes access to the files that are still open in it.
    pub fn remove(&self, number: u32) {
        self.session().tree.remove(number);
    }

    /// Answers one request. The request and the reply may each be split across buffers at any point. The buffers may be
    /// the machine's own memory, so the request is copied before it is parsed. The file data of reads and writes is not
    /// copied.
    pub fn handle(&self, request: &[IoSlice<'_>], reply: &mut [IoSliceMut<'_>]) -> Handled {
        let mut message = gather(request, WRITE_HEADER);
        let is_write = Request::parse(&message).is_ok_and(|request| request.opcode == opcode::WRITE);
        if !is_write && message.len() == WRITE_HEADER {
            message = gather(request, LARGEST_TRANSFER as usize);
        }
        let Ok(parsed) = Request::parse(&message) else { return Handled::Done(0) };
        let mut fields = Reply::new();
        let unique = parsed.unique;
        let data = Data { request, skip: WRITE_HEADER, reply };
        let outcome = self.session().handle(parsed, data, &mut fields);
        let (head, rest) = match outcome {
            Ok(Done::Answered) => (fields.finish(0, unique), 0),
            Ok(Done::Read(count)) => (fields.finish_before(count, 0, unique), count),
            Ok(Done::Silent) => return Handled::Done(0),
            Ok(Done::Later(job)) => {
                let code = move || job().map_or_else(|error| -error.raw_os_error(), |()| 0);
                return Handled::Later(Box::new(move || Reply::new().finish(code(), unique)));
            }
            Err(error) => (Reply::new().finish(-error.raw_os_error(), unique), 0),
        };
        Handled::Done(head.as_slice().read_vectored(reply).unwrap_or(0) + rest)
    }

    /// Waits until the machine has replayed every change made so far. Returns false if that takes longer than `limit`.
    #[must_use]
    pub fn settle(&self, limit: Duration) -> bool {
        self.session().follow_sources();
        let start = Instant::now();
        while self.session().has_changes_before(start) {
            if start.elapsed() > limit {
                return false;
            }
            thread::sleep(Duration::from_millis(1));
        }
        true
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn gather(parts: &[IoSlice<'_>], limit: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend_from_slice(&part[..part.len().min(limit - bytes.len())]);
    }
    bytes
}

/// Watches for changes until the server is dropped.
fn watch(
    session: &Weak<Mutex<Session>>,
    mut woken: &UnixStream,
    events: Option<&OwnedFd>,
    ring: impl Fn(&Server),
) {
    let mut ticked = Instant::now();
    let mut timeout: Option<u16> = None;
    loop {
        let fds = [woken.as_fd()].into_iter().chain(events.map(OwnedFd::as_fd));
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        if poll(&mut fds, timeout) != Ok(0) {
            thread::sleep(PAUSE);
        }
        let _ = woken.read(&mut [0; 4096]);
        let Some(server) = session.upgrade().map(|session| Server { session }) else { return };
        let is_tick = ticked.elapsed() >= Duration::from_millis(TICK_MILLISECONDS.into());
        if is_tick {
            ticked = Instant::now();
        }
        let must_ring = server.session().must_ring(is_tick);
        if must_ring {
            ring(&server);
        }
        timeout = server.session().needs_ticks().then_some(TICK_MILLISECONDS);
        // Close the removed files without holding the session's lock.
        let removed = std::mem::take(&mut server.session().removed);
        drop(removed);
    }
}
