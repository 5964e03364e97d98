//! What the loop waits for: file descriptors through epoll.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use units_core::UnitId;

/// Whose descriptor is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Signals,
    Children,
    Notify,
    Syslog,
    Journal,
    Control,
    /// A client, by its descriptor.
    Connection,
    /// Output of a process, by its descriptor.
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

    /// Wait also for this one. The caller keeps it open until it is removed.
    pub(crate) fn add(&mut self, fd: impl AsFd, source: Source) -> io::Result<()> {
        let raw = fd.as_fd().as_raw_fd();
        let data = u64::try_from(raw).unwrap_or(u64::MAX);
        self.epoll.add(&fd, EpollEvent::new(EpollFlags::EPOLLIN, data))?;
        self.sources.insert(raw, source);
        Ok(())
    }

    /// Wait for room to write as well, or no longer.
    pub(crate) fn want_write(&self, fd: BorrowedFd<'_>, wanted: bool) {
        let flags = if wanted { EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT } else { EpollFlags::EPOLLIN };
        let data = u64::try_from(fd.as_raw_fd()).unwrap_or(u64::MAX);
        let _ = self.epoll.modify(fd, &mut EpollEvent::new(flags, data));
    }

    pub(crate) fn remove(&mut self, fd: BorrowedFd<'_>) {
        self.sources.remove(&fd.as_raw_fd());
        let _ = self.epoll.delete(fd);
    }

    /// The descriptors that are ready, after at most so many milliseconds.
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
