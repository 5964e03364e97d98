//! Notifies a machine of changed files in a directory that is shared over a serial port. FUSE notifications invalidate
//! the machine's caches. The machine also touches each changed file, so that its inotify watchers see `IN_MODIFY`.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use super::changes::{Pending, What};
use super::{Done, Outcome, Session};
use crate::nodes::Name;
use crate::wire::Reply;

impl Session {
    /// Empties the queue of changes, and returns the encoded notifications for them.
    pub(crate) fn notices_of_changes(&mut self) -> Vec<u8> {
        let mut touched = Vec::new();
        while self.first_change().is_some() {
            let Some(Pending { what, name, .. }) = self.queue.waiting.pop_front() else { break };
            self.invalidate(&name);
            if let What::Rename(to) = &what {
                self.invalidate(to);
                touched.extend(self.to_touch(to));
            }
            if !matches!(what, What::Close | What::Check | What::Refresh) {
                touched.extend(self.to_touch(&name));
            }
        }
        touched.dedup();
        touched.iter().for_each(|path| self.notices.changed(path.as_os_str().as_bytes()));
        self.queue.has_rung = false;
        std::mem::take(&mut self.notices.buffer)
    }

    fn invalidate(&mut self, name: &Name) {
        self.notices.invalidate_attributes(name.0);
        if name.1 == "." {
            return;
        }
        let known = self.tree.nodes.find(name);
        let now = self.tree.at(name).ok();
        let now = now.and_then(|object| self.tree.node_of(&object));
        known.into_iter().chain(now).for_each(|id| self.notices.invalidate_attributes(id));
        if known != now {
            self.tree.nodes.unbind(name);
            // A file that is open or mounted alone is found under its new name.
            if let Some(id) = now {
                self.tree.nodes.bind(name, id);
            }
            if self.can_invalidate {
                self.notices.invalidate_name(name.0, &name.1);
            }
        }
    }

    /// Returns the path that the machine should touch: the file, or its directory if the file is gone.
    fn to_touch(&self, name: &Name) -> Option<PathBuf> {
        let dir = self.tree.nodes.path(name.0)?;
        Some(if self.tree.at(name).is_ok() { dir.join(&name.1) } else { dir })
    }

    /// Answers the request with which the machine touches a changed file. The real file is not modified.
    pub(super) fn noticed(&mut self, id: u64, reply: &mut Reply) -> Outcome {
        let (mut stat, mut validity) = self.current(id, self.tree.resolve(id).ok().as_ref())?;
        // Report a wrong size, because only a size change makes the kernel drop mapped pages here. The wrong size is
        // not cached, so the next call corrects it.
        if self.tree.nodes.get(id).is_some_and(|node| !node.handles.is_empty() && node.cached.is_none()) {
            stat.size += 1;
            validity.attributes = 0;
        }
        reply.attributes(validity.attributes, &stat);
        Ok(Done::Answered)
    }
}
