//! How long the machine's kernel may cache names and attributes, and what ends that early.
//!
//! A round trip costs far more than the work it requests. So where inotify sees every change, the kernel keeps what it
//! knows for minutes and changes invalidate it. Everywhere else it asks again after a second.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    io::{self, Write},
    os::{fd::BorrowedFd, unix::ffi::OsStrExt as _},
    time::Duration,
};

use rustix::fs::FileType;

use super::Session;
use crate::{
    nodes::{ROOT, Watched},
    watch::{Change, Events},
    wire::{Attributes, Validity},
};

/// Seconds.
pub(super) const SHORT: u64 = 1;
const LONG: u64 = 600;
/// An event so soon after a change by the machine is that change.
const OWN: Duration = Duration::from_secs(1);

impl<W: Write + Send + 'static> Session<W> {
    pub(super) fn validity(&self, id: u64, Attributes { stat, .. }: &Attributes) -> Validity {
        let nodes = &self.tree.nodes;
        let is_covered = self.can_invalidate
            && nodes.is_current(id, stat)
            && nodes
                .name(id)
                .ok()
                .and_then(|(parent, _)| nodes.get(parent))
                .is_some_and(|parent| parent.watched == Watched::Fully);
        match FileType::from_raw_mode(stat.st_mode) {
            // A file with several names may be changed under another one.
            FileType::RegularFile if is_covered && stat.st_nlink == 1 => {
                Validity { name: LONG, attributes: LONG }
            }
            FileType::Directory if is_covered => Validity { name: LONG, attributes: SHORT },
            _ => Validity { name: SHORT, attributes: SHORT },
        }
    }

    /// Watches a directory that the machine looks into.
    pub(super) fn look_into(&mut self, id: u64, dir: BorrowedFd<'_>) {
        if let Some(watch) = &mut self.watch
            && let Some(node) = self.tree.nodes.get_mut(id).filter(|node| node.watched == Watched::No)
        {
            node.watched = watch.add(dir, id);
        }
    }

    /// Passes on what happened on the workstation.
    pub(crate) fn changed(&mut self, events: &Events) -> io::Result<()> {
        let Some(watch) = &mut self.watch else { return Ok(()) };
        let changes: Vec<_> = events
            .changes
            .iter()
            .flat_map(|((number, name), change)| {
                watch.nodes(*number).map(move |parent| (parent, name, *change))
            })
            .collect();
        let mut stale: BTreeSet<u64> = events.ended.iter().flat_map(|number| watch.forget(*number)).collect();
        let suspects = if events.overflowed {
            self.tree.nodes.below(&[ROOT].into())
        } else {
            changes.iter().filter_map(|(parent, name, _)| self.tree.nodes.find(*parent, name)).collect()
        };
        for id in suspects {
            self.notices.invalidate_attributes(id);
            if !self
                .tree
                .place(id)
                .and_then(|entry| entry.stat())
                .is_ok_and(|stat| self.tree.nodes.is_current(id, &stat))
            {
                stale.insert(id);
            }
        }
        // A container may have a directory below a stale one mounted, so dropping the top name is not enough.
        for id in self.tree.nodes.below(&stale).into_iter().chain(stale) {
            self.invalidate_name(id);
        }
        for (parent, name, change) in changes {
            self.announce(parent, name, change);
        }
        self.send_after_notices(&[])
    }

    fn invalidate_name(&mut self, id: u64) {
        if let Some(node) = self.tree.nodes.get_mut(id) {
            node.watched = Watched::No;
        }
        if self.can_invalidate
            && let Ok((parent, name)) = self.tree.nodes.name(id)
        {
            self.notices.invalidate_attributes(id);
            self.notices.invalidate_name(parent, name);
        }
    }

    /// Has programs on the machine notified of a change that is not its own.
    fn announce(&mut self, parent: u64, name: &OsStr, change: Change) {
        let nodes = &self.tree.nodes;
        let is_own = |id| nodes.get(id).and_then(|node| node.changed).is_some_and(|at| at.elapsed() < OWN);
        if change == Change::Closed
            || nodes.find(parent, name).is_some_and(is_own)
            || (change == Change::Name && is_own(parent))
        {
            return;
        }
        let Ok(mut path) = nodes.path(parent) else { return };
        // A file that is gone shows as a change of its directory.
        if self.tree.child(parent, name).and_then(|entry| entry.stat()).is_ok() {
            path.push(name);
        }
        self.notices.changed(path.join(OsStr::new("/")).as_bytes());
    }
}
