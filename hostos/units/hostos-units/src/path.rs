//! Watches the paths of path units with inotify.

use std::collections::HashMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};
use units_core::UnitId;
use units_core::config::triggers::{PathConfig, PathEvent};

/// All watches of all path units.
#[derive(Debug)]
pub(crate) struct Watches {
    inotify: Inotify,
    owners: HashMap<WatchDescriptor, Vec<(UnitId, bool)>>,
}

impl Watches {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            inotify: Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?,
            owners: HashMap::new(),
        })
    }

    /// Watches each path. Also watches its nearest existing ancestor, to notice when the path is created.
    pub(crate) fn watch(&mut self, id: UnitId, config: &PathConfig) {
        use AddWatchFlags as F;
        let structure = F::IN_CREATE
            | F::IN_MOVED_TO
            | F::IN_MOVED_FROM
            | F::IN_DELETE
            | F::IN_ATTRIB
            | F::IN_DELETE_SELF
            | F::IN_MOVE_SELF;
        for (event, path) in &config.watches {
            let content = match event {
                PathEvent::Changed => structure | F::IN_CLOSE_WRITE,
                PathEvent::Modified => structure | F::IN_CLOSE_WRITE | F::IN_MODIFY,
                _ => structure,
            };
            let change_counts = matches!(event, PathEvent::Changed | PathEvent::Modified);
            for ancestor in Path::new(path).ancestors() {
                let own = ancestor == Path::new(path);
                let flags = if own { content } else { structure };
                if let Ok(watch) =
                    self.inotify.add_watch(ancestor, flags | F::from_bits_retain(libc::IN_MASK_ADD))
                {
                    let owners = self.owners.entry(watch).or_default();
                    let entry = (id, own && change_counts);
                    if !owners.contains(&entry) {
                        owners.push(entry);
                    }
                    if !own {
                        break;
                    }
                }
            }
        }
    }

    pub(crate) fn unwatch(&mut self, id: UnitId) {
        for owners in self.owners.values_mut() {
            owners.retain(|(owner, _)| *owner != id);
        }
        let empty: Vec<_> =
            self.owners.iter().filter(|(_, owners)| owners.is_empty()).map(|(watch, _)| *watch).collect();
        for watch in empty {
            self.owners.remove(&watch);
            let _ = self.inotify.rm_watch(watch);
        }
    }

    /// Returns the units whose watched paths changed, each with a flag. The flag is true if the change satisfies
    /// `PathChanged=` or `PathModified=`, which triggers the unit without a further check.
    pub(crate) fn changed(&self) -> Vec<(UnitId, bool)> {
        let mut touched: Vec<(UnitId, bool)> = Vec::new();
        while let Ok(events) = self.inotify.read_events() {
            for event in events {
                touched.extend(self.owners.get(&event.wd).into_iter().flatten());
            }
        }
        touched.sort_unstable();
        touched.dedup();
        touched
    }
}

impl AsFd for Watches {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inotify.as_fd()
    }
}
