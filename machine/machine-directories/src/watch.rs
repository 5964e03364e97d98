//! Maintains inotify watches on the directories that the machine's kernel has cached.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;

use rustix::fs::fstatfs;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::object::link;

/// The maximum number of watched directories. The system limits each user's watches, and editors need some too.
const MAX_WATCHES: usize = 32 * 1024;
/// The number of events after which reading stops, so that a busy writer cannot delay requests.
const BATCH: usize = 32 * 1024;

/// `statfs` types of filesystems that only this kernel writes: ext4, XFS, btrfs, ZFS, F2FS, tmpfs, overlayfs.
const LOCAL: [u32; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x0102_1994, 0x794c_7630];

/// The node or share on whose behalf a directory is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watcher {
    /// The directory's own node.
    Node(u64),
    /// The number of a share. The watched directory contains the shared file or directory.
    Share(u32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Watched {
    descriptor: i32,
    /// Whether inotify sees every change. It does not on filesystems that other computers write to.
    pub(crate) sees_all: bool,
}

#[derive(Debug)]
pub(crate) struct Event {
    /// The watcher that the event is for, or `None` if the system has dropped events.
    pub(crate) watcher: Option<Watcher>,
    pub(crate) flags: ReadFlags,
    pub(crate) cookie: u32,
    pub(crate) name: Option<OsString>,
}

#[derive(Debug)]
pub(crate) struct Watch {
    /// The inotify instance, or `None` if the user's limit of instances is reached. Files are then served with short
    /// cache timeouts.
    pub(crate) events: Option<Arc<OwnedFd>>,
    watchers: HashMap<i32, Vec<Watcher>>,
}

impl Watch {
    pub(crate) fn new() -> Self {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().map(Arc::new);
        Self { events, watchers: HashMap::new() }
    }

    pub(crate) fn add(&mut self, dir: &OwnedFd, watcher: Watcher) -> Option<Watched> {
        if self.watchers.len() >= MAX_WATCHES {
            return None;
        }
        let events = self.events.as_ref()?;
        let of_names = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
        let of_files = WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::CLOSE_WRITE;
        let flags = of_names | of_files | WatchFlags::ONLYDIR | WatchFlags::EXCL_UNLINK;
        let descriptor = inotify::add_watch(events, link(dir), flags).ok()?;
        self.watchers.entry(descriptor).or_default().push(watcher);
        let sees_all = fstatfs(dir).is_ok_and(|stat| LOCAL.contains(&(stat.f_type as u32)));
        Some(Watched { descriptor, sees_all })
    }

    pub(crate) fn remove(&mut self, watched: Option<Watched>, watcher: Watcher) {
        let (Some(Watched { descriptor, .. }), Some(events)) = (watched, &self.events) else { return };
        let Some(watchers) = self.watchers.get_mut(&descriptor) else { return };
        if let Some(index) = watchers.iter().position(|other| *other == watcher) {
            watchers.remove(index);
        }
        if watchers.is_empty() {
            self.watchers.remove(&descriptor);
            // The watch may already have ended when its directory was removed.
            let _ = inotify::remove_watch(events, descriptor);
        }
    }

    /// Returns the events since the last call, with a copy for each watcher.
    pub(crate) fn read(&mut self) -> Vec<Event> {
        let mut found = Vec::new();
        let Some(events) = &self.events else { return found };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(events, &mut buffer);
        while found.len() < BATCH || !reader.is_buffer_empty() {
            let Ok(event) = reader.next() else { break };
            let flags = event.events();
            let of = |watcher| Event {
                watcher,
                flags,
                cookie: event.cookie(),
                name: event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()).to_owned()),
            };
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                found.push(of(None));
            }
            found.extend(
                self.watchers.get(&event.wd()).into_iter().flatten().map(|watcher| of(Some(*watcher))),
            );
            if flags.contains(ReadFlags::IGNORED) {
                self.watchers.remove(&event.wd());
            }
        }
        found
    }
}
