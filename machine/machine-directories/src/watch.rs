//! Notices what is changed on the workstation in directories that the machine has looked into, so that programs which
//! wait for changes there are notified. What the machine changes itself, its kernel has reported already.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::io::Write;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};

use crate::nodes::Watched;
use crate::session::Session;

/// Directories that are watched at most: the system allows this user so many in all, and editors need some.
const MOST: usize = 16 * 1024;
/// An editor changes a file in several steps; they count as one.
const PAUSE: Duration = Duration::from_millis(10);
/// Milliseconds between two looks whether the session goes on.
const POLL_INTERVAL: u16 = 2000;

/// The watched directories of a session.
#[derive(Debug)]
pub(crate) struct Watch {
    events: Arc<Inotify>,
    /// Their nodes, by the numbers that the system gives them.
    nodes: HashMap<WatchDescriptor, BTreeSet<u64>>,
}

/// Events that come with a new name, or with the end of one.
const OF_DIRECTORY: AddWatchFlags = AddWatchFlags::IN_CREATE
    .union(AddWatchFlags::IN_DELETE)
    .union(AddWatchFlags::IN_MOVED_FROM)
    .union(AddWatchFlags::IN_MOVED_TO);

/// What happened to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// A writer closed it: the only sign of writes through a memory mapping.
    Closed,
    /// Its content or attributes changed.
    File,
    /// There is a file of that name now, or there is none any more.
    Name,
}

/// `statfs` types of filesystems that only this kernel writes: ext4, XFS, btrfs, ZFS, F2FS, tmpfs, overlayfs.
const LOCAL: [u32; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x0102_1994, 0x794c_7630];

impl Watch {
    pub(crate) fn new() -> Result<Self, Errno> {
        let events = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
        Ok(Self { events: Arc::new(events), nodes: HashMap::new() })
    }

    /// Where the events are read.
    pub(crate) fn events(&self) -> Arc<Inotify> {
        Arc::clone(&self.events)
    }

    /// Watches a directory. Past the system's limits the machine sees changes, but is not notified of them.
    pub(crate) fn add(&mut self, dir: BorrowedFd<'_>, node: u64) -> Watched {
        if self.nodes.len() >= MOST {
            return Watched::Partly;
        }
        let flags = AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_ATTRIB
            | AddWatchFlags::IN_CLOSE_WRITE
            | OF_DIRECTORY
            | AddWatchFlags::IN_ONLYDIR;
        let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
        let Ok(watch) = self.events.add_watch(path.as_str(), flags) else { return Watched::Partly };
        self.nodes.entry(watch).or_default().insert(node);
        let is_local = rustix::fs::fstatfs(dir).is_ok_and(|stat| LOCAL.contains(&(stat.f_type as u32)));
        if is_local { Watched::Fully } else { Watched::Partly }
    }

    /// The nodes of the directory that an event is about.
    pub(crate) fn nodes(&self, watch: WatchDescriptor) -> impl Iterator<Item = u64> {
        self.nodes.get(&watch).into_iter().flatten().copied()
    }

    /// The system watches it no longer: it was removed.
    pub(crate) fn forget(&mut self, watch: WatchDescriptor) -> BTreeSet<u64> {
        self.nodes.remove(&watch).unwrap_or_default()
    }
}

/// Starts to pass on what happens, for as long as there is a session.
pub(crate) fn follow<W: Write + Send + 'static>(events: Arc<Inotify>, session: Weak<Mutex<Session<W>>>) {
    let pass_on = move || {
        loop {
            let mut fds = [PollFd::new(events.as_fd(), PollFlags::POLLIN)];
            let happened = poll(&mut fds, PollTimeout::from(POLL_INTERVAL)).unwrap_or(0) > 0;
            let Some(session) = session.upgrade() else { return };
            if happened {
                thread::sleep(PAUSE);
                let batch = read(&events);
                let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
                if session.changed(&batch).is_err() {
                    return;
                }
            }
        }
    };
    // Without the thread files are served as well.
    let _ = thread::Builder::new().name("watch".into()).spawn(pass_on);
}

/// What happened since the last read.
#[derive(Default)]
pub(crate) struct Events {
    /// By watched directory and name.
    pub(crate) changes: BTreeMap<(WatchDescriptor, OsString), Change>,
    pub(crate) ended: Vec<WatchDescriptor>,
    /// The system dropped events: anything may have changed.
    pub(crate) overflowed: bool,
}

fn read(inotify: &Inotify) -> Events {
    let mut events = Events::default();
    for event in std::iter::from_fn(|| inotify.read_events().ok()).flatten() {
        events.overflowed |= event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW);
        if event.mask.contains(AddWatchFlags::IN_IGNORED) {
            events.ended.push(event.wd);
        } else if let Some(name) = event.name {
            let change = match event.mask {
                mask if mask.intersects(OF_DIRECTORY) => Change::Name,
                mask if mask.contains(AddWatchFlags::IN_CLOSE_WRITE) => Change::Closed,
                _ => Change::File,
            };
            let known = events.changes.entry((event.wd, name)).or_insert(change);
            *known = change.max(*known);
        }
    }
    events
}
