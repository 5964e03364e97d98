//! A thread pool for slow operations. A database syncs on every transaction, and starting a thread can take as long as
//! the sync itself, so a few threads are kept alive.

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

const MAX_IDLE: usize = 4;

struct Job<T> {
    work: Box<dyn FnOnce() -> T + Send>,
    /// The only sender to the worker thread. The thread hands the sender back with the result, and exits when the
    /// sender is dropped.
    worker: Sender<Self>,
}

/// A pool of worker threads. Its descriptor is readable while a result is waiting.
pub(crate) struct Workers<T> {
    running: usize,
    idle: Vec<Sender<Job<T>>>,
    result_sender: Sender<(T, Sender<Job<T>>)>,
    results: Receiver<(T, Sender<Job<T>>)>,
    /// Carries one byte for each result.
    wake_writer: Arc<PipeWriter>,
    wake_reader: PipeReader,
}

impl<T: Send + 'static> Workers<T> {
    pub(crate) fn new() -> io::Result<Self> {
        let (wake_reader, writer) = io::pipe()?;
        let (result_sender, results) = channel();
        Ok(Self {
            running: 0,
            idle: Vec::new(),
            result_sender,
            results,
            wake_writer: Arc::new(writer),
            wake_reader,
        })
    }

    /// The number of results that are still to be taken.
    pub(crate) fn running(&self) -> usize {
        self.running
    }

    /// Runs `work` on an idle thread or a new one, so that it never waits for other work.
    pub(crate) fn start(&mut self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<()> {
        let worker = self.idle.pop().map_or_else(|| self.spawn(), Ok)?;
        let job = Job { work: Box::new(work), worker: worker.clone() };
        worker.send(job).map_err(|_| io::Error::other("a worker thread has ended"))?;
        self.running += 1;
        Ok(())
    }

    /// Waits for the next result.
    pub(crate) fn take(&mut self) -> io::Result<T> {
        self.wake_reader.read_exact(&mut [0])?;
        let (result, worker) = self.results.recv().map_err(io::Error::other)?;
        self.running -= 1;
        if self.idle.len() < MAX_IDLE {
            self.idle.push(worker);
        }
        Ok(result)
    }

    fn spawn(&self) -> io::Result<Sender<Job<T>>> {
        let (worker, jobs) = channel();
        let results = self.result_sender.clone();
        let wake = Arc::clone(&self.wake_writer);
        thread::Builder::new().name("deferred".into()).spawn(move || {
            for Job { work, worker } in jobs {
                // Both fail only after the device has ended.
                let _ = results.send((work(), worker));
                let _ = (&*wake).write_all(&[0]);
            }
        })?;
        Ok(worker)
    }
}

impl<T> AsFd for Workers<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wake_reader.as_fd()
    }
}

#[test]
fn a_thread_is_used_again_but_only_once_it_is_free() -> io::Result<()> {
    let mut workers = Workers::new()?;
    let id = || thread::current().id();
    workers.start(id)?;
    let first = workers.take()?;
    let (release, released) = channel();
    workers.start(move || released.recv().map(|()| id()).expect("released"))?;
    workers.start(id)?;
    assert_ne!(workers.take()?, first);
    release.send(()).expect("it waits");
    assert_eq!((workers.take()?, workers.running()), (first, 0));
    Ok(())
}
