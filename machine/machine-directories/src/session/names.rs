//! Handles the requests that look up, list, create, remove and rename directory entries.

use std::ffi::OsStr;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt as _;

use hostos_api::changes;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, RawDir, RenameFlags, SeekFrom, linkat, mkdirat, mknodat,
    readlinkat, renameat_with, seek, symlinkat, unlinkat,
};
use rustix::io::Errno;

use super::changes::What;
use super::xattrs::creation_mode;
use super::{Done, LONG, Outcome, SHORT, Session};
use crate::nodes::{Name, Node, ROOT};
use crate::object::{Object, Stat, overriding};
use crate::owner::{Record, real_mode};
use crate::tree::CHANGES;
use crate::wire::{ENTRY_SIZE, REPLY_HEADER, Reply, Request, Validity, directory_entry_size, opcode, opened};

/// The maximum number of missing names per directory that the kernel may cache with a long timeout.
const MAX_ABSENT: usize = 1024;
/// The maximum size of a removed file whose close is deferred.
const MAX_KEPT_BYTES: u64 = 64 << 10;
const MAX_KEPT_FILES: usize = 64;
const SET_GID: u32 = 0o2000;

impl Session {
    /// Whether a node is the virtiofs root directory, which contains the shares.
    fn is_top(&self, id: u64) -> bool {
        id == ROOT && !self.is_serial()
    }

    pub(super) fn lookup(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let name = (request.node, { request.body }.name()?.to_owned());
        if self.is_top(request.node) {
            let id = if name.1 == changes::FILE { Some(CHANGES) } else { self.tree.nodes.find(&name) };
            return self.known_entry(id.ok_or(Errno::NOENT)?, reply);
        }
        let before = self.tree.nodes.find(&name);
        match self.tree.dir(request.node)?.child(&name.1) {
            Ok(object) => _ = self.entry(&name, object, reply)?,
            Err(Errno::NOENT) => {
                self.retrying.remove(&request.pid);
                self.tree.nodes.unbind(&name);
                reply.no_entry(self.absence(&name));
            }
            Err(error) => return Err(error),
        }
        // If a file has lost this name, its remaining names must show the new link count.
        if let Some(id) = before.filter(|id| self.tree.nodes.find(&name) != Some(*id)) {
            self.refresh(id);
        }
        Ok(Done::Answered)
    }

    /// Returns the number of seconds for which the kernel may cache this name as missing.
    fn absence(&mut self, (parent, name): &Name) -> u64 {
        let is_replayed = self.replayer.is_some();
        // A queued removal can be replayed only if the kernel has not cached the name as missing.
        if is_replayed && self.queue.is_busy() {
            return 0;
        }
        match self.tree.nodes.get_mut(*parent) {
            Some(dir) if is_replayed && dir.is_watched() && dir.absent.len() < MAX_ABSENT => {
                dir.absent.insert(name.clone());
                LONG
            }
            _ => SHORT,
        }
    }

    /// Replies with a file that was found under a name.
    pub(super) fn entry(&mut self, name: &Name, object: Object, reply: &mut Reply) -> Result<u64, Errno> {
        let (id, stat) = self.tree.enter(name, object)?;
        let (stat, validity) = self.for_caller(id, false, (stat, self.validity(id, &stat)));
        reply.entry(id, validity, &stat);
        Ok(id)
    }

    /// Replies with the entry of a node that the machine's kernel already knows. This works even if the node's file has
    /// since been renamed on the workstation.
    pub(super) fn known_entry(&mut self, id: u64, reply: &mut Reply) -> Outcome {
        let current = self.current(id, self.tree.resolve(id).ok().as_ref())?;
        let (stat, validity) = self.for_caller(id, false, current);
        let is_right = self
            .tree
            .nodes
            .get(id)
            .is_some_and(|node| node.names.iter().all(|name| self.tree.is_current(name)));
        if let Some(node) = self.tree.nodes.get_mut(id) {
            node.lookups += 1;
        }
        reply.entry(id, Validity { name: if is_right { validity.name } else { 0 }, ..validity }, &stat);
        Ok(Done::Answered)
    }

    pub(super) fn readlink(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        reply.bytes(readlinkat(&self.tree.resolve(request.node)?.fd, "", Vec::new())?.as_bytes());
        Ok(Done::Answered)
    }

    /// Records that the machine is about to change the entry `name` of the directory `parent`. Returns the directory
    /// and the entry.
    pub(super) fn change_in(&mut self, parent: u64, name: &OsStr) -> Result<(Object, Name), Errno> {
        let dir = self.tree.dir(parent)?.writable()?;
        dir.path_of(name)?;
        let name = (parent, name.to_owned());
        self.own.names.push(name.clone());
        self.own.nodes.push(parent);
        Ok((dir, name))
    }

    /// Like [`Self::change_in`], but fails with `EACCES` if the entry is an ancestor of a directory that the share hides
    /// from the machine. Moving or replacing the entry could expose the hidden directory.
    fn redirect_in(&mut self, parent: u64, name: &OsStr) -> Result<(Object, Name), Errno> {
        let (dir, name) = self.change_in(parent, name)?;
        if dir.export.leads_to_hidden(&dir.path.join(&name.1)) { Err(Errno::ACCESS) } else { Ok((dir, name)) }
    }

    /// Makes the caller the owner of a new file, and replies with the file's entry.
    pub(super) fn created(
        &mut self,
        request: Request<'_>,
        name: &Name,
        mut object: Object,
        mode: u32,
        reply: &mut Reply,
    ) -> Result<u64, Errno> {
        self.give_to_creator(request, &mut object, mode)?;
        self.entry(name, object, reply)
    }

    pub(super) fn give_to_creator(
        &mut self,
        request: Request<'_>,
        object: &mut Object,
        mode: u32,
    ) -> Result<(), Errno> {
        // A default ACL may have taken permissions away.
        let mode = mode & (object.stat.mode | !0o777);
        let parent = self.tree.nodes.get(request.node).map(|parent| parent.shown);
        let group = parent.filter(|parent| parent.mode & SET_GID != 0).map(|parent| parent.gid);
        let mode = if group.is_some() && object.stat.is_dir() { mode | SET_GID } else { mode };
        let record = Record::new(request.uid, group.unwrap_or(request.gid), object.stat.kind(), mode);
        // A failure is harmless: the file exists now, and is still usable with the workstation's user as its owner.
        let _ = self.tree.owners.write(object, record);
        object.refresh()
    }

    pub(super) fn symlink(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (dir, name) = self.redirect_in(request.node, body.name()?)?;
        let target = body.text()?;
        overriding(&[&dir], || symlinkat(target, &dir.fd, &name.1))?;
        self.created(request, &name, dir.child(&name.1)?, 0o777, reply).map(|_| Done::Answered)
    }

    pub(super) fn mknod(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let mode = body.u32()?;
        let _device = body.u32()?;
        let umask = body.u32()?;
        let _padding = body.u32()?;
        let (dir, name) = self.change_in(request.node, body.name()?)?;
        let mode = creation_mode(&dir, mode, umask);
        let kind = FileType::from_raw_mode(mode);
        if !matches!(kind, FileType::RegularFile | FileType::Fifo | FileType::Socket) {
            return Err(Errno::PERM);
        }
        overriding(&[&dir], || {
            mknodat(&dir.fd, &name.1, kind, Mode::from_raw_mode(real_mode(kind, mode)), 0)
        })?;
        self.created(request, &name, dir.child(&name.1)?, mode, reply).map(|_| Done::Answered)
    }

    pub(super) fn mkdir(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let mode = body.u32()?;
        let umask = body.u32()?;
        let (dir, name) = self.change_in(request.node, body.name()?)?;
        let mode = creation_mode(&dir, mode, umask);
        let real = Mode::from_raw_mode(real_mode(FileType::Directory, mode));
        overriding(&[&dir], || mkdirat(&dir.fd, &name.1, real))?;
        self.created(request, &name, dir.child(&name.1)?, mode, reply).map(|_| Done::Answered)
    }

    pub(super) fn link(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let old = self.tree.resolve(body.u64()?)?;
        let (dir, name) = self.redirect_in(request.node, body.name()?)?;
        let old = old.writable()?;
        overriding(&[&dir], || linkat(CWD, old.link(), &dir.fd, &name.1, AtFlags::SYMLINK_FOLLOW))?;
        self.tree.owners.moved(&old, &dir);
        self.entry(&name, dir.child(&name.1)?, reply).map(|_| Done::Answered)
    }

    pub(super) fn remove(&mut self, request: Request<'_>, flags: AtFlags) -> Outcome {
        let (dir, name) = self.redirect_in(request.node, { request.body }.name()?)?;
        let object = dir.child(&name.1)?;
        overriding(&[&dir], || unlinkat(&dir.fd, &name.1, flags))?;
        self.removed(&name, &object);
        self.close_later(request.node, object);
        Ok(Done::Answered)
    }

    /// Defers closing a removed file, since the last close frees the file and takes longer than the removal. A large
    /// file is closed at once, since the next request may need its space. A file on NFS is also closed at once, since
    /// NFS keeps a temporary name for a removed file that is still open.
    fn close_later(&mut self, parent: u64, object: Object) {
        let is_small = object.stat.is_file() && object.stat.size <= MAX_KEPT_BYTES;
        if is_small
            && self.removed.len() < MAX_KEPT_FILES
            && self.tree.nodes.get(parent).is_some_and(Node::is_watched)
        {
            if self.removed.is_empty() {
                self.queue.wake();
            }
            self.removed.push(object.fd);
        }
    }

    /// Records that the machine has removed a name of a file.
    fn removed(&mut self, name: &Name, object: &Object) {
        self.tree.owners.removed(object);
        let Some(id) = self.tree.nodes.unbind(name) else { return };
        let Some(node) = self.tree.nodes.get_mut(id) else { return };
        node.former = None;
        if node.shown.is_dir() || (node.shown.identity == object.stat.identity && object.stat.links == 1) {
            self.tree.nodes.retire(id);
        }
    }

    pub(super) fn rename(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        let new_parent = body.u64()?;
        // The flags are followed by padding.
        let flags = if request.opcode == opcode::RENAME2 { body.u64()? as u32 } else { 0 };
        let flags = RenameFlags::from_bits_retain(flags);
        if !(RenameFlags::EXCHANGE | RenameFlags::NOREPLACE).contains(flags) {
            return Err(Errno::INVAL);
        }
        let (old_dir, from) = self.redirect_in(request.node, body.name()?)?;
        let (new_dir, to) = self.redirect_in(new_parent, body.name()?)?;
        if old_dir.export.number != new_dir.export.number {
            return Err(Errno::XDEV);
        }
        let moved = old_dir.child(&from.1)?;
        let other = match new_dir.child(&to.1) {
            Err(Errno::NOENT) => None,
            other => Some(other?),
        };
        // A moved directory needs write permission too, because its `..` entry is rewritten.
        let dirs: Vec<_> =
            [&old_dir, &new_dir, &moved].into_iter().chain(&other).filter(|it| it.stat.is_dir()).collect();
        self.own.nodes.extend([&from, &to].into_iter().filter_map(|name| self.tree.nodes.find(name)));
        overriding(&dirs, || renameat_with(&old_dir.fd, &from.1, &new_dir.fd, &to.1, flags))?;
        match other {
            Some(other) if flags.contains(RenameFlags::EXCHANGE) => {
                self.tree.owners.moved(&other, &old_dir);
                self.tree.nodes.exchange(&from, &to);
                self.renamed(&to, &from);
            }
            other => {
                if let Some(other) = other {
                    self.removed(&to, &other);
                }
                self.tree.nodes.rename(&from, &to);
            }
        }
        if from.0 != to.0 {
            self.tree.owners.moved(&moved, &new_dir);
        }
        self.renamed(&from, &to);
        Ok(Done::Answered)
    }

    /// Handles a rename by the machine. If a change is still queued for the old name, queues a check of the new name
    /// too, because the kernel moves its stale cached entry to the new name.
    fn renamed(&mut self, from: &Name, to: &Name) {
        if self.queue.mentions(from) {
            self.queue.push(What::Check, to.clone(), false);
            self.queue.push(What::Modify, to.clone(), false);
        }
    }

    pub(super) fn opendir(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let version = match self.tree.dir(request.node) {
            Ok(dir) => Some(dir.stat.version()),
            Err(Errno::STALE) => return Err(Errno::STALE),
            Err(_) => None,
        };
        let node = self.tree.nodes.get_mut(request.node).ok_or(Errno::STALE)?;
        let is_unchanged = std::mem::replace(&mut node.cached, version) == version;
        let flags = match version.is_some() && node.is_watched() {
            true if is_unchanged => opened::CACHE_DIR | opened::KEEP_CACHE,
            true => opened::CACHE_DIR,
            false => 0,
        };
        reply.opened(0, flags);
        Ok(Done::Answered)
    }

    /// Lists a directory. The offsets come from the workstation's filesystem, so they stay valid while entries are
    /// added and removed.
    pub(super) fn readdir(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let _handle = body.u64()?;
        let offset = body.u64()?;
        let size = body.u32()?;
        let extra = if request.opcode == opcode::READDIRPLUS { ENTRY_SIZE } else { 0 };
        let limit = REPLY_HEADER + size.min(self.largest_transfer()) as usize;
        let fits =
            |reply: &Reply, name: &OsStr| reply.buffer.len() + extra + directory_entry_size(name) <= limit;
        if self.is_top(request.node) {
            for (number, source) in self.tree.sources.range(u32::try_from(offset).unwrap_or(u32::MAX)..) {
                let name = number.to_string();
                if offset > u64::from(*number) || !fits(reply, name.as_ref()) {
                    break;
                }
                let stat = self.tree.nodes.get(source.node).map_or_else(Stat::default, |node| node.shown);
                reply.buffer.resize(reply.buffer.len() + extra, 0);
                reply.directory_entry(stat.serial, u64::from(*number) + 1, stat.mode >> 12, name.as_ref());
            }
            return Ok(Done::Answered);
        }
        let dir = self.tree.dir(request.node).map_err(|_| Errno::NOENT)?;
        let file = dir.open(OFlags::RDONLY | OFlags::DIRECTORY)?;
        seek(&file, SeekFrom::Start(offset))?;
        let mut buffer = [MaybeUninit::uninit(); 2048];
        let mut entries = RawDir::new(&file, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = match entry {
                // Return the entries so far, because their lookup counts have already been incremented.
                Err(_) if reply.buffer.len() > REPLY_HEADER => break,
                entry => entry?,
            };
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if !fits(reply, name) {
                break;
            }
            let end = reply.buffer.len() + extra;
            if extra > 0 && name != "." && name != ".." {
                // If the lookup fails, the entry has no node, and the kernel uses only its name.
                let _ = dir
                    .child(name)
                    .and_then(|child| self.entry(&(request.node, name.to_owned()), child, reply));
            }
            reply.buffer.resize(end, 0);
            let kind = if entry.file_type() == FileType::Unknown {
                0
            } else {
                entry.file_type().as_raw_mode() >> 12
            };
            let serial = self.tree.serial(dir.stat.identity.device, entry.ino());
            reply.directory_entry(serial, entry.next_entry_cookie(), kind, name);
        }
        Ok(Done::Answered)
    }
}
