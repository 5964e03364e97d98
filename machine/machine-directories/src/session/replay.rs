//! Hands changes to the machine's replaying thread, and answers that thread's system calls (see `hostos_api::changes`).
//!
//! The replaying thread sees the server's mirror of the kernel's cache, and its calls change only that mirror. A
//! phantom node stands in for a file that the mirror lacks, such as an editor's deleted temporary file.
//!
//! Other threads always see the real files, so the kernel may learn of a change before the change is replayed. If the
//! replay would then harm a cache entry that is already correct, it is skipped and the affected names are looked up
//! again instead. An event may therefore be lost, but the cache stays correct.

use std::path::PathBuf;

use hostos_api::changes::{Action, Change};
use rustix::fs::FileType;
use rustix::io::Errno;

use super::changes::{PAUSE, Pending, What};
use super::loans::Caller;
use super::{Done, Outcome, Session};
use crate::nodes::{Name, Node, ROOT, Role};
use crate::object::Stat;
use crate::tree::CHANGES;
use crate::wire::{Reply, Request, Validity, opcode, opened};

#[derive(Debug)]
pub(super) struct Replayer {
    pub(super) thread: u32,
    step: Option<Step>,
}

impl Replayer {
    pub(super) fn pending(&self) -> Option<&Pending> {
        self.step.as_ref().map(|step| &step.pending)
    }
}

/// The change that is being replayed.
#[derive(Debug)]
struct Step {
    pending: Pending,
    /// Whether the step only looks up the new path of a directory that has moved.
    is_search: bool,
    has_happened: bool,
}

impl Session {
    /// Answers a request of the replaying thread. Returns `None` for an ordinary request.
    pub(super) fn answer_replayer(&mut self, request: Request<'_>, reply: &mut Reply) -> Option<Outcome> {
        if request.node == CHANGES && !self.is_serial() {
            match request.opcode {
                opcode::OPEN => reply.opened(0, opened::DIRECT_IO),
                opcode::READ => return Some(self.hand_out(request, reply)),
                // Forget the replaying thread, because its id may be reused for a container's thread.
                opcode::RELEASE => {
                    self.conclude();
                    self.replayer = None;
                }
                _ => return None,
            }
            return Some(Ok(Done::Answered));
        }
        if self.caller != Caller::Replayer {
            return None;
        }
        let step = self.replayer.as_ref()?.step.as_ref();
        let pending = step.filter(|step| !step.is_search).map(|step| step.pending.clone());
        let outcome = match (request.opcode, pending) {
            (opcode::LOOKUP, Some(pending)) if request.node != ROOT => {
                return Some(self.show(request, &pending, reply));
            }
            (opcode::MKNOD | opcode::MKDIR, Some(pending)) => self.pretend_create(request, &pending, reply),
            (opcode::UNLINK | opcode::RMDIR, Some(pending)) => self.pretend_remove(request, &pending),
            (opcode::RENAME, Some(pending)) => self.pretend_rename(request, pending),
            (opcode::SETATTR, _) => self.getattr(request, reply),
            (opcode::OPEN, _) => {
                // Without KEEP_CACHE the kernel drops the file's pages, also those that are mapped.
                reply.opened(0, 0);
                Ok(Done::Answered)
            }
            // Handle these as ordinary requests. The replaying thread's calls also make the kernel write back pages
            // that containers have changed through memory mappings.
            (opcode::WRITE | opcode::READ | opcode::RELEASE | opcode::FORGET | opcode::BATCH_FORGET, _)
            | (opcode::LOOKUP | opcode::GETATTR, _) => return None,
            (opcode::MKNOD | opcode::MKDIR | opcode::UNLINK | opcode::RMDIR | opcode::RENAME, None) => {
                Err(Errno::PERM)
            }
            (opcode::CREATE | opcode::SYMLINK | opcode::LINK | opcode::RENAME2, _) => Err(Errno::PERM),
            _ => return None,
        };
        if let Some(step) = self.replayer.as_mut().and_then(|replayer| replayer.step.as_mut()) {
            step.has_happened |= outcome.is_ok();
        }
        Some(outcome)
    }

    fn hand_out(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let _handle = body.u64()?;
        let _offset = body.u64()?;
        let size = body.u32()?;
        if request.uid != 0 || request.pid == 0 {
            return Err(Errno::PERM);
        }
        self.conclude();
        let mut step = None;
        while step.is_none() && self.first_change().is_some_and(|first| first.since.elapsed() >= PAUSE) {
            let Some(pending) = self.queue.waiting.pop_front() else { break };
            let (change, next) = self.plan(pending);
            match change.map(|change| change.encode()).filter(|bytes| bytes.len() <= size as usize) {
                Some(bytes) => {
                    reply.bytes(&bytes);
                    step = Some(next);
                }
                None => self.follow_up(next),
            }
        }
        if step.is_none() {
            self.queue.has_rung = false;
            if self.queue.is_busy() {
                self.queue.wake();
            }
        }
        self.replayer = Some(Replayer { thread: request.pid, step });
        Ok(Done::Answered)
    }

    /// Plans the system call that replays a change. No call is planned if the machine has no path to the change's
    /// directory.
    fn plan(&mut self, mut pending: Pending) -> (Option<Change>, Step) {
        let known = if pending.what == What::Create { None } else { self.tree.nodes.at(&pending.name) };
        pending.is_dir = known.map_or(pending.is_dir, |(_, node)| node.shown.is_dir());
        let is_file = known.map_or(!pending.is_dir, |(_, node)| node.shown.is_file());
        // A directory that has moved within the share must stay valid for the processes that are in it.
        if let (What::MoveAway(_), true, Some((id, _))) = (&pending.what, pending.is_dir, known)
            && let Some(path) = self.real_path(id)
        {
            self.queue.waiting.push_front(Pending { what: What::Remove, ..pending.clone() });
            let change = Change { action: Action::Revalidate, path, to: PathBuf::new() };
            return (Some(change), Step { pending, is_search: true, has_happened: true });
        }
        let mut to = Some(PathBuf::new());
        let action = match &pending.what {
            What::Check | What::Refresh => Action::Revalidate,
            What::Create if pending.is_dir => Action::CreateDirectory,
            What::Create => Action::Create,
            What::Remove | What::MoveAway(_) if pending.is_dir => Action::RemoveDirectory,
            What::Remove | What::MoveAway(_) => Action::Remove,
            What::Rename(name) => {
                to = self.path(name);
                Action::Rename
            }
            What::Modify if is_file => Action::Modify,
            What::Write if is_file => Action::Write,
            What::Close if is_file => Action::Close,
            What::Modify | What::Write | What::Close | What::Attributes => Action::Attributes,
        };
        let change = self.path(&pending.name).zip(to).map(|(path, to)| Change { action, path, to });
        (change, Step { pending, is_search: false, has_happened: action == Action::Revalidate })
    }

    fn path(&self, (parent, name): &Name) -> Option<PathBuf> {
        Some(self.tree.nodes.path(*parent).or_else(|| self.real_path(*parent))?.join(name))
    }

    fn real_path(&self, dir: u64) -> Option<PathBuf> {
        let object = self.tree.dir(dir).ok()?;
        self.tree.sources.get(&object.export.number)?.path_of(&object)
    }

    fn conclude(&mut self) {
        if let Some(step) = self.replayer.as_mut().and_then(|replayer| replayer.step.take()) {
            self.follow_up(step);
        }
    }

    fn follow_up(&mut self, Step { pending, has_happened, .. }: Step) {
        let name = &pending.name;
        let mut next = Vec::new();
        let check = |name: &Name| {
            let parent =
                self.tree.nodes.ancestry(name.0).next().map(|parent| (What::Refresh, parent.clone()));
            [(What::Check, name.clone())].into_iter().chain(parent)
        };
        match &pending.what {
            // A write through a mapping shows only when the file is closed.
            What::Close if has_happened => next.push((What::Refresh, name.clone())),
            _ if has_happened => {}
            What::Create => next.extend(check(name).chain([(What::Attributes, name.clone())])),
            // Check the new name first, because the kernel moves a cached directory when it finds it under a new name.
            What::Rename(to) => next.extend(check(to).chain(check(name)).chain([(What::Write, to.clone())])),
            _ => next.extend(check(name)),
        }
        for (what, name) in next.into_iter().rev() {
            self.queue.waiting.push_front(Pending { what, name, ..pending.clone() });
        }
    }

    /// Answers a lookup by the replaying thread so that its system call can succeed. For example, a name whose creation
    /// is being replayed is reported as missing.
    fn show(&mut self, request: Request<'_>, pending: &Pending, reply: &mut Reply) -> Outcome {
        let name = (request.node, { request.body }.name()?.to_owned());
        let known = self.tree.nodes.at(&name).map(|(id, node)| (id, node.role == Role::File));
        let is_target = matches!(&pending.what, What::Rename(to) if *to == name);
        if name != pending.name && !is_target {
            return match known {
                Some((id, true)) => self.known_entry(id, reply),
                _ => self.lookup(request, reply),
            };
        }
        match (&pending.what, known) {
            (What::Check, _) | (What::Refresh, None | Some((_, false))) => self.lookup(request, reply),
            // Dropping a directory would unmount what containers have mounted in it.
            (What::Create, Some(_)) if self.holds_directory(&name) => self.lookup(request, reply),
            (What::Create, _) => {
                self.tree.nodes.unbind(&name).inspect(|id| self.refresh(*id));
                Err(Errno::NOENT)
            }
            (What::Remove | What::MoveAway(_) | What::Rename(_), Some((id, _))) | (_, Some((id, true))) => {
                self.known_entry(id, reply)
            }
            (What::Rename(_), None) if is_target => Err(Errno::NOENT),
            (What::Remove | What::MoveAway(_) | What::Rename(_), None) => {
                self.phantom(&name, pending.is_dir, reply)
            }
            _ => self.file_or_phantom(&name, pending.is_dir, reply),
        }
    }

    fn holds_directory(&self, name: &Name) -> bool {
        self.tree.nodes.at(name).is_some_and(|(_, node)| node.shown.is_dir()) && self.tree.is_current(name)
    }

    /// Replies with the real file if it is a regular file, even though the kernel may know that file by another name.
    /// Otherwise replies with a phantom node, a placeholder that has no real file. A directory always gets a phantom,
    /// which avoids a needless inotify watch.
    fn file_or_phantom(&mut self, name: &Name, is_dir: bool, reply: &mut Reply) -> Outcome {
        match self.tree.at(name) {
            Ok(object) if object.stat.is_file() && !is_dir => {
                self.entry(name, object, reply).map(|_| Done::Answered)
            }
            found => {
                found.ok().and_then(|object| self.tree.node_of(&object)).inspect(|id| self.refresh(*id));
                self.phantom(name, is_dir, reply)
            }
        }
    }

    fn phantom(&mut self, name: &Name, is_dir: bool, reply: &mut Reply) -> Outcome {
        let id = self.tree.nodes.number();
        let shown = Stat::invented(id, if is_dir { FileType::Directory } else { FileType::RegularFile });
        self.tree.nodes.insert(id, Node { role: Role::Phantom, shown, lookups: 1, ..Node::default() });
        self.tree.nodes.bind(name, id);
        reply.entry(id, Validity::default(), &shown);
        Ok(Done::Answered)
    }

    fn pretend_create(&mut self, request: Request<'_>, pending: &Pending, reply: &mut Reply) -> Outcome {
        if pending.what != What::Create || request.node != pending.name.0 {
            return Err(Errno::PERM);
        }
        self.file_or_phantom(&pending.name, request.opcode == opcode::MKDIR, reply)
    }

    fn pretend_remove(&mut self, request: Request<'_>, pending: &Pending) -> Outcome {
        if request.node != pending.name.0 || self.tree.is_current(&pending.name) {
            return Err(Errno::PERM);
        }
        self.displace(&pending.name);
        Ok(Done::Answered)
    }

    fn pretend_rename(&mut self, request: Request<'_>, pending: Pending) -> Outcome {
        let (What::Rename(to), from) = (&pending.what, &pending.name) else { return Err(Errno::PERM) };
        let is_as_planned = (request.node, { request.body }.u64()?) == (from.0, to.0);
        if !is_as_planned || self.tree.is_current(from) || self.tree.is_current(to) {
            return Err(Errno::PERM);
        }
        self.displace(to);
        self.tree.nodes.rename(from, to);
        // The file may have moved again since, or the kernel may have cached a newer file under the old name.
        if !self.tree.is_current(to) {
            self.queue.waiting.push_back(Pending { what: What::Check, name: to.clone(), ..pending.clone() });
        }
        Ok(Done::Answered)
    }

    /// Removes a name from the mirror. A directory's node is retired too, since the kernel marks a removed directory as
    /// permanently dead.
    fn displace(&mut self, name: &Name) {
        let is_dir = self.tree.nodes.at(name).is_some_and(|(_, node)| node.shown.is_dir());
        let unbound = self.tree.nodes.unbind(name);
        if is_dir && let Some(id) = unbound {
            self.tree.nodes.retire(id);
        }
    }
}
