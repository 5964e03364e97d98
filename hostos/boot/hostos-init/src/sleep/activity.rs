//! Observes network requests and control groups to detect use of the machine, without interfering with either.

use std::os::fd::OwnedFd;
use std::{fs, io};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The parent cgroups of containers and of units, in that order.
const PARENTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/system.slice"];

/// Whether a container, a unit or a session keeps the machine awake.
pub(super) fn has_work() -> bool {
    let entries = PARENTS.iter().flat_map(fs::read_dir).flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).any(|group| {
        let read = |file| fs::read_to_string(group.path().join(file)).unwrap_or_default();
        let name = group.file_name();
        name != "system.slice"
            && sleep_core::is_work(&name.to_string_lossy(), || read("cgroup.procs").lines().count())
            && read("cgroup.events").contains("populated 1")
    })
}

/// Detects any use of the machine, from the moment that this value is created.
pub(super) struct Activity {
    /// A socket that receives a copy of each TCP segment for the machine, from any interface.
    segments: AsyncFd<OwnedFd>,
    /// A descriptor that becomes readable when a control group is created or gets its first process.
    groups: AsyncFd<OwnedFd>,
}

impl Activity {
    pub(super) fn listen() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let segments = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::TCP))?;
        let groups = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        for parent in PARENTS {
            inotify::add_watch(&groups, parent, WatchFlags::CREATE)?;
            for entry in fs::read_dir(parent)?.flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    // The group may be gone by now.
                    let _ =
                        inotify::add_watch(&groups, entry.path().join("cgroup.events"), WatchFlags::MODIFY);
                }
            }
        }
        Ok(Self { segments: register(segments)?, groups: register(groups)? })
    }

    /// Waits for the next use of the machine.
    pub(super) async fn next(&self) -> io::Result<()> {
        tokio::select! {
            request = self.request() => request,
            change = self.groups.readable() => change.map(drop),
        }
    }

    async fn request(&self) -> io::Result<()> {
        let mut headers = [0; 128];
        loop {
            let receive = |socket: &OwnedFd| Ok(rustix::io::read(socket, &mut headers[..])?);
            let length = self.segments.async_io(Interest::READABLE, receive).await?;
            if sleep_core::is_request(&headers[..length]) {
                return Ok(());
            }
        }
    }
}

#[expect(unsafe_code, reason = "tokio needs the promise that the descriptor stays open")]
fn register(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the descriptor is owned by the result and closed with it, not before.
    Ok(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE)? })
}
