//! Waits for the event loop's file descriptors with epoll.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use units_core::UnitId;

/// The owner of a descriptor that is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Signals,
    Children,
    Notify,
    Syslog,
    Journal,
    Control,
    /// A client connection, identified by its descriptor.
    Connection,
    /// The output pipe of a process, identified by its descriptor.
    Capture,
    CgroupEvents,
    PathEvents,
    Remote,
    KernelLog,
    ClockChange,
    Socket(UnitId),
    ExecReport(UnitId),
    Extra,
}

#[derive(Debug)]
pub(crate) struct Poller {
    epoll: Epoll,
    sources: HashMap<RawFd, Source>,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?, sources: HashMap::new() })
    }

    /// Registers a descriptor. The caller must keep the descriptor open until it is removed.
    pub(crate) fn add(&mut self, fd: impl AsFd, source: Source) -> io::Result<()> {
        let raw = fd.as_fd().as_raw_fd();
        let data = u64::try_from(raw).unwrap_or(u64::MAX);
        self.epoll.add(&fd, EpollEvent::new(EpollFlags::EPOLLIN, data))?;
        self.sources.insert(raw, source);
        Ok(())
    }

    /// Sets whether to also wait until the descriptor is writable.
    pub(crate) fn want_write(&self, fd: BorrowedFd<'_>, wanted: bool) {
        let flags = if wanted { EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT } else { EpollFlags::EPOLLIN };
        let data = u64::try_from(fd.as_raw_fd()).unwrap_or(u64::MAX);
        let _ = self.epoll.modify(fd, &mut EpollEvent::new(flags, data));
    }

    pub(crate) fn remove(&mut self, fd: BorrowedFd<'_>) {
        self.sources.remove(&fd.as_raw_fd());
        let _ = self.epoll.delete(fd);
    }

    /// Waits for at most `timeout_ms`, and returns the descriptors that are ready.
    pub(crate) fn wait(&self, timeout_ms: i32) -> io::Result<Vec<(RawFd, Source)>> {
        let mut events = [EpollEvent::empty(); 64];
        let timeout = EpollTimeout::try_from(timeout_ms.max(0)).unwrap_or(EpollTimeout::ZERO);
        let count = match self.epoll.wait(&mut events, timeout) {
            Err(nix::Error::EINTR) => 0,
            other => other?,
        };
        let ready = events[..count].iter().filter_map(|event| {
            let raw = RawFd::try_from(event.data()).ok()?;
            self.sources.get(&raw).map(|source| (raw, *source))
        });
        Ok(ready.collect())
    }
}
