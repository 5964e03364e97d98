//! Notices what is changed on the workstation in directories that the machine has looked into, so that programs which
//! wait for changes there are notified. What the machine changes itself, its kernel has told them already.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::io::Write;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};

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
    nodes: HashMap<WatchDescriptor, u64>,
}

/// Events that come with a new name, or with the end of one.
const OF_DIRECTORY: AddWatchFlags = AddWatchFlags::IN_CREATE
    .union(AddWatchFlags::IN_DELETE)
    .union(AddWatchFlags::IN_MOVED_FROM)
    .union(AddWatchFlags::IN_MOVED_TO);

/// What happened to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// There is a file of that name now, or there is none any more.
    pub(crate) is_of_directory: bool,
}

impl Watch {
    pub(crate) fn new() -> Result<Self, Errno> {
        let events = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
        Ok(Self { events: Arc::new(events), nodes: HashMap::new() })
    }

    /// Where the events are read.
    pub(crate) fn events(&self) -> Arc<Inotify> {
        Arc::clone(&self.events)
    }

    /// Watches a directory. Past the system's limits the machine sees changes, but is not told of them.
    pub(crate) fn add(&mut self, dir: BorrowedFd<'_>, node: u64) {
        if self.nodes.len() >= MOST {
            return;
        }
        let flags =
            AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_ATTRIB | OF_DIRECTORY | AddWatchFlags::IN_ONLYDIR;
        let path = format!("/proc/self/fd/{}", dir.as_raw_fd());
        if let Ok(watch) = self.events.add_watch(path.as_str(), flags) {
            self.nodes.insert(watch, node);
        }
    }

    /// The directory that an event is about.
    pub(crate) fn node(&self, watch: WatchDescriptor) -> Option<u64> {
        self.nodes.get(&watch).copied()
    }

    /// The system watches it no longer: it was removed.
    pub(crate) fn forget(&mut self, watch: WatchDescriptor) -> Option<u64> {
        self.nodes.remove(&watch)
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
                let (changes, ended) = read(&events);
                let mut session = session.lock().unwrap_or_else(PoisonError::into_inner);
                session.directories_ended(&ended);
                if session.changed(&changes).is_err() {
                    return;
                }
            }
        }
    };
    // Without the thread files are served as well.
    let _ = thread::Builder::new().name("watch".into()).spawn(pass_on);
}

/// What happened, by watched directory and name.
pub(crate) type Changes = BTreeMap<(WatchDescriptor, OsString), Change>;

/// What happened, each name once, and the watches that are over.
fn read(events: &Inotify) -> (Changes, Vec<WatchDescriptor>) {
    let (mut changes, mut ended) = (Changes::new(), Vec::new());
    while let Ok(some) = events.read_events() {
        for event in some {
            if event.mask.contains(AddWatchFlags::IN_IGNORED) {
                ended.push(event.wd);
            } else if let Some(name) = event.name {
                let change = changes.entry((event.wd, name)).or_insert(Change { is_of_directory: false });
                change.is_of_directory |= event.mask.intersects(OF_DIRECTORY);
            }
        }
    }
    (changes, ended)
}
