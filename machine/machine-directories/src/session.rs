//! Answers the requests of the machine's kernel, one function for each. A request is done on the workstation with the
//! rights of the user who runs the server; the machine's kernel checks none, so every container may do what root may.

use std::ffi::OsStr;
use std::io::Write;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::directories::{LARGEST_TRANSFER, NOTICE_CHANGED, NOTICE_TIME};
use nix::sys::inotify::WatchDescriptor;
use rustix::fs::{
    AtFlags, FallocateFlags, FileType, Mode, OFlags, RenameFlags, SeekFrom, Timespec, Timestamps, UTIME_NOW,
    UTIME_OMIT, copy_file_range, fallocate, fdatasync, fstat, fstatvfs, fsync, ftruncate, linkat, mkdirat,
    mknodat, openat, readlinkat, renameat_with, seek, symlinkat, unlinkat, utimensat,
};
use rustix::io::{Errno, pread, pwrite};

use crate::handles::Handles;
use crate::nodes::ROOT;
use crate::owner::Owner;
use crate::tree::{DirEntry, Tree};
use crate::watch::{Changes, Watch};
use crate::wire::{
    Attributes, ENTRY_SIZE, FOPEN_KEEP_CACHE, Fields, REPLY_HEADER, Reply, Request, ability,
    directory_entry_size, opcode, set,
};

/// Seconds for which the machine believes what it was told of a file.
const VALID: u64 = 1;

/// What is noticed so soon after a change by the machine is that change.
const OWN: Duration = Duration::from_secs(1);

/// Permissions that a machine may give: a program of a container that is set-uid would run with the rights of this
/// workstation's user.
const PERMISSIONS: u32 = 0o1777;

/// What was done, beside the fields of the answer.
enum Done {
    /// The answer is in the reply.
    Answered,
    /// The kernel expects none.
    Silent,
    /// Another thread answers.
    Later,
}

type Outcome = Result<Done, Errno>;

/// One mount of the machine.
pub(crate) struct Session<W> {
    pub(crate) tree: Tree,
    handles: Handles,
    is_read_only: bool,
    writer: Arc<Mutex<W>>,
    reply: Reply,
    watch: Option<Watch>,
}

impl<W: Write + Send + 'static> Session<W> {
    pub(crate) fn new(tree: Tree, is_read_only: bool, writer: Arc<Mutex<W>>) -> Self {
        Self { tree, handles: Handles::default(), is_read_only, writer, reply: Reply::default(), watch: None }
    }

    /// Has the machine told of what is changed here from now on.
    pub(crate) fn notice(&mut self, watch: Watch) {
        self.watch = Some(watch);
    }

    /// Watches a directory that the machine looks into.
    fn look_into(&mut self, node: u64, dir: BorrowedFd<'_>) {
        if let Some(watch) = &mut self.watch
            && let Some(known) = self.tree.nodes.get_mut(node).filter(|known| !known.is_watched)
        {
            known.is_watched = true;
            watch.add(dir, node);
        }
    }

    /// Directories are watched no more. The machine may look into others of the same name.
    pub(crate) fn directories_ended(&mut self, ended: &[WatchDescriptor]) {
        for number in ended {
            let node = self.watch.as_mut().and_then(|watch| watch.forget(*number));
            if let Some(node) = node.and_then(|node| self.tree.nodes.get_mut(node)) {
                node.is_watched = false;
            }
        }
    }

    /// Notifies the machine of changes that are not its own.
    pub(crate) fn changed(&mut self, changes: &Changes) -> std::io::Result<()> {
        let is_own = |node: Option<u64>| {
            let changed = node.and_then(|node| self.tree.nodes.get(node)).and_then(|node| node.changed);
            changed.is_some_and(|at| at.elapsed() < OWN)
        };
        for ((number, name), change) in changes {
            let Some(parent) = self.watch.as_ref().and_then(|watch| watch.node(*number)) else { continue };
            let node = self.tree.nodes.find(parent, name);
            if is_own(node) || (change.is_of_directory && is_own(Some(parent))) {
                continue;
            }
            let Ok(mut path) = self.tree.nodes.path(parent) else { continue };
            // Of a file that is gone only its directory can tell.
            if self.tree.child(parent, name).and_then(|place| place.stat()).is_ok() {
                path.push(name);
            }
            let mut notice = Reply::default();
            notice.begin();
            notice.bytes(path.join(OsStr::new("/")).as_bytes());
            send(&self.writer, notice.finish(NOTICE_CHANGED, 0))?;
        }
        Ok(())
    }

    /// Notes that a change is the machine's own.
    fn own(&mut self, node: u64) {
        if let Some(node) = self.tree.nodes.get_mut(node) {
            node.changed = Some(Instant::now());
        }
    }

    /// Does what a message asks for, and answers it.
    pub(crate) fn handle(&mut self, message: &[u8]) -> std::io::Result<()> {
        let Ok(request) = Request::parse(message) else { return Ok(()) };
        let mut reply = std::mem::take(&mut self.reply);
        reply.begin();
        let outcome = self.answer(request, &mut reply);
        let code = match outcome {
            Ok(Done::Answered) => 0,
            Ok(Done::Silent | Done::Later) => {
                self.reply = reply;
                return Ok(());
            }
            Err(error) => {
                reply.begin();
                -error.raw_os_error()
            }
        };
        let sent = send(&self.writer, reply.finish(code, request.unique));
        self.reply = reply;
        sent
    }

    fn answer(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let changes = matches!(
            request.opcode,
            opcode::SETATTR
                | opcode::SYMLINK
                | opcode::MKNOD
                | opcode::MKDIR
                | opcode::UNLINK
                | opcode::RMDIR
                | opcode::RENAME
                | opcode::RENAME2
                | opcode::LINK
                | opcode::WRITE
                | opcode::CREATE
                | opcode::FALLOCATE
                | opcode::COPY_FILE_RANGE
        );
        if request.opcode == opcode::SETATTR && is_notice(request.body) {
            return self.getattr(request, reply);
        }
        if changes && self.is_read_only {
            return Err(Errno::ROFS);
        }
        if changes {
            self.own(request.node);
        }
        match request.opcode {
            opcode::INIT => init(request.body, reply),
            opcode::LOOKUP => self.lookup(request, reply),
            opcode::FORGET => self.forget(request),
            opcode::BATCH_FORGET => self.forget_many(request.body),
            opcode::GETATTR => self.getattr(request, reply),
            opcode::SETATTR => self.setattr(request, reply),
            opcode::READLINK => self.readlink(request, reply),
            opcode::SYMLINK => self.symlink(request, reply),
            opcode::MKNOD => self.mknod(request, reply),
            opcode::MKDIR => self.mkdir(request, reply),
            opcode::UNLINK => self.remove(request, AtFlags::empty()),
            opcode::RMDIR => self.remove(request, AtFlags::REMOVEDIR),
            opcode::RENAME | opcode::RENAME2 => self.rename(request),
            opcode::LINK => self.link(request, reply),
            opcode::OPEN => self.open(request, reply),
            opcode::CREATE => self.create(request, reply),
            opcode::READ => self.read(request.body, reply),
            opcode::WRITE => self.write(request.body, reply),
            opcode::COPY_FILE_RANGE => self.copy(request.body, reply),
            opcode::FALLOCATE => self.fallocate(request.body),
            opcode::LSEEK => self.seek(request.body, reply),
            opcode::FSYNC => self.fsync(request),
            opcode::RELEASE | opcode::RELEASEDIR => {
                let mut body = request.body;
                self.handles.close(body.u64()?);
                Ok(Done::Answered)
            }
            opcode::OPENDIR => {
                reply.u64(self.handles.add_directory());
                reply.u64(0);
                Ok(Done::Answered)
            }
            opcode::READDIR => self.readdir(request, reply, false),
            opcode::READDIRPLUS => self.readdir(request, reply, true),
            opcode::FSYNCDIR => {
                fsync(openat(
                    self.tree.dir(request.node)?,
                    ".",
                    OFlags::RDONLY | OFlags::CLOEXEC,
                    Mode::empty(),
                )?)?;
                Ok(Done::Answered)
            }
            opcode::STATFS => self.statfs(reply),
            opcode::INTERRUPT => Ok(Done::Silent),
            opcode::DESTROY => Ok(Done::Answered),
            // The kernel does without, and asks for most of them only once. Extended attributes are among them: each
            // `ls -l` and each write would ask for some.
            _ => Err(Errno::NOSYS),
        }
    }

    fn lookup(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let place = self.tree.child(request.node, body.name()?)?;
        self.look_into(request.node, place.dir.as_fd());
        match self.tree.enter(request.node, &place) {
            Ok((id, attributes)) => reply.entry(id, VALID, &attributes),
            Err(Errno::NOENT) => {
                // Node 0: it may remember for a while that there is none.
                reply.u64(0);
                reply.u64(0);
                reply.u64(VALID);
                reply.0.resize(REPLY_HEADER + ENTRY_SIZE, 0);
            }
            Err(error) => return Err(error),
        }
        Ok(Done::Answered)
    }

    fn forget(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        if let Ok(count) = body.u64() {
            self.tree.nodes.forget(request.node, count);
        }
        Ok(Done::Silent)
    }

    fn forget_many(&mut self, mut body: Fields<'_>) -> Outcome {
        let _count_and_dummy = body.u64();
        while let (Ok(node), Ok(count)) = (body.u64(), body.u64()) {
            self.tree.nodes.forget(node, count);
        }
        Ok(Done::Silent)
    }

    /// What a file is, also one that is still open while its name is gone or stands for another.
    fn attributes(&mut self, node: u64) -> Result<Attributes, Errno> {
        let place = self.tree.place(node);
        let inode = self.tree.nodes.get(node).map(|node| node.inode);
        let found = place.and_then(|place| {
            let stat = place.stat()?;
            let is_replaced = node != ROOT && inode != Some(stat.st_ino);
            if is_replaced && self.handles.file_of(node).is_some() {
                return Err(Errno::NOENT);
            }
            Ok(self.tree.attributes(&place, stat))
        });
        let attributes = match found {
            Err(Errno::NOENT) => {
                let file = self.handles.file_of(node).ok_or(Errno::NOENT)?;
                self.tree.attributes_of_open(file.as_fd())?
            }
            found => found?,
        };
        self.tree.reported(node, &attributes);
        Ok(attributes)
    }

    fn getattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let attributes = self.attributes(request.node)?;
        reply.u64(VALID);
        reply.u64(0);
        reply.attributes(&attributes);
        Ok(Done::Answered)
    }

    fn setattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (valid, _padding, handle, size) = (body.u32()?, body.u32()?, body.u64()?, body.u64()?);
        let _lock_owner = body.u64()?;
        let (atime, mtime, _ctime) = (body.u64()?, body.u64()?, body.u64()?);
        let (atime_part, mtime_part, _ctime_part) = (body.u32()?, body.u32()?, body.u32()?);
        let (mode, _unused, uid, gid) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
        let has = |flag: u32| valid & flag != 0;
        let place = self.tree.place(request.node);
        let open = match &place {
            _ if has(set::FH) => self.handles.file(handle).ok(),
            Ok(_) => None,
            Err(_) => self.handles.file_of(request.node),
        };
        if has(set::SIZE) {
            let by_name = || self.tree.open_file(request.node, OFlags::WRONLY).map(Arc::new);
            // One that is open for reading only cannot be cut.
            let cut = open.as_ref().map(|file| ftruncate(file, size));
            if !matches!(cut, Some(Ok(()))) {
                ftruncate(by_name()?, size)?;
            }
        }
        if has(set::MODE) {
            chmod(&place, open.as_deref(), Mode::from_raw_mode(mode & PERMISSIONS))?;
        }
        if has(set::UID | set::GID)
            && let Ok(place) = &place
        {
            let old = self.tree.attributes(place, place.stat()?).owner;
            let new = Owner {
                uid: if has(set::UID) { uid } else { old.uid },
                gid: if has(set::GID) { gid } else { old.gid },
            };
            if new != old {
                new.write(place.dir.as_fd(), &place.name)?;
            }
        }
        if has(set::ATIME | set::MTIME) {
            let time = |given: u32, now: u32, seconds: u64, part: u32| {
                let nanoseconds = match (has(now), has(given)) {
                    (true, _) => UTIME_NOW,
                    (false, true) => i64::from(part),
                    (false, false) => UTIME_OMIT,
                };
                Timespec { tv_sec: i64::from_le_bytes(seconds.to_le_bytes()), tv_nsec: nanoseconds }
            };
            let times = Timestamps {
                last_access: time(set::ATIME, set::ATIME_NOW, atime, atime_part),
                last_modification: time(set::MTIME, set::MTIME_NOW, mtime, mtime_part),
            };
            match (&place, &open) {
                (Ok(place), _) => utimensat(&place.dir, &place.name, &times, AtFlags::SYMLINK_NOFOLLOW)?,
                (Err(_), Some(file)) => rustix::fs::futimens(file, &times)?,
                (Err(error), None) => return Err(*error),
            }
        }
        self.getattr(request, reply)
    }

    fn readlink(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let place = self.tree.place(request.node)?;
        reply.bytes(readlinkat(&place.dir, &place.name, Vec::new())?.as_bytes());
        Ok(Done::Answered)
    }

    /// Answers with a file that was just made.
    fn made(&mut self, request: &Request<'_>, place: &DirEntry, reply: &mut Reply) -> Outcome {
        let owner = Owner { uid: request.uid, gid: request.gid };
        if owner != Owner::ROOT {
            owner.write(place.dir.as_fd(), &place.name)?;
        }
        let (id, attributes) = self.tree.enter(request.node, place)?;
        reply.entry(id, VALID, &attributes);
        Ok(Done::Answered)
    }

    fn symlink(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let place = self.tree.child(request.node, body.name()?)?;
        symlinkat(body.text()?, &place.dir, &place.name)?;
        self.made(&request, &place, reply)
    }

    fn mknod(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (mode, _device, _umask, _padding) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
        let place = self.tree.child(request.node, body.name()?)?;
        let kind = FileType::from_raw_mode(mode);
        if !matches!(kind, FileType::RegularFile | FileType::Fifo | FileType::Socket) {
            return Err(Errno::PERM);
        }
        mknodat(&place.dir, &place.name, kind, Mode::from_raw_mode(mode & PERMISSIONS), 0)?;
        self.made(&request, &place, reply)
    }

    fn mkdir(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (mode, _umask) = (body.u32()?, body.u32()?);
        let place = self.tree.child(request.node, body.name()?)?;
        mkdirat(&place.dir, &place.name, Mode::from_raw_mode(mode & PERMISSIONS))?;
        self.made(&request, &place, reply)
    }

    fn remove(&mut self, request: Request<'_>, kind: AtFlags) -> Outcome {
        let mut body = request.body;
        let place = self.tree.child(request.node, body.name()?)?;
        self.tree.guard(&place)?;
        unlinkat(&place.dir, &place.name, kind)?;
        self.tree.nodes.remove(request.node, &place.name);
        Ok(Done::Answered)
    }

    fn rename(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        let new_parent = body.u64()?;
        let flags = if request.opcode == opcode::RENAME2 {
            let flags = RenameFlags::from_bits(body.u32()?).ok_or(Errno::INVAL)?;
            body.u32()?;
            flags
        } else {
            RenameFlags::empty()
        };
        let old = self.tree.child(request.node, body.name()?)?;
        let new = self.tree.child(new_parent, body.name()?)?;
        self.own(new_parent);
        self.tree.guard(&old)?;
        self.tree.guard(&new)?;
        if flags.contains(RenameFlags::WHITEOUT) {
            return Err(Errno::INVAL);
        }
        renameat_with(&old.dir, &old.name, &new.dir, &new.name, flags)?;
        let (from, to) = ((request.node, old.name.as_os_str()), (new_parent, new.name.as_os_str()));
        if flags.contains(RenameFlags::EXCHANGE) {
            self.tree.nodes.exchange(from, to);
        } else {
            self.tree.nodes.rename(from, to);
        }
        Ok(Done::Answered)
    }

    fn link(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let old = self.tree.place(body.u64()?)?;
        let place = self.tree.child(request.node, body.name()?)?;
        linkat(&old.dir, &old.name, &place.dir, &place.name, AtFlags::empty())?;
        let (id, attributes) = self.tree.enter(request.node, &place)?;
        reply.entry(id, VALID, &attributes);
        Ok(Done::Answered)
    }

    fn open(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let flags = open_flags(body.u32()?);
        let changes = flags.intersects(OFlags::WRONLY | OFlags::RDWR | OFlags::TRUNC);
        if changes && self.is_read_only {
            return Err(Errno::ROFS);
        }
        let file = self.tree.open_file(request.node, flags)?;
        let stat = fstat(&file)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Err(Errno::STALE);
        }
        if let Some(node) = self.tree.nodes.get_mut(request.node)
            && node.inode != stat.st_ino
        {
            // The name stands for another file by now. Told so, the kernel looks it up again and learns the new file's
            // number, and who has the old one open keeps it. It comes back with the old number only if there is no name to
            // look up: a container was given that file alone.
            if !std::mem::replace(&mut node.is_replaced, true) {
                return Err(Errno::STALE);
            }
            node.inode = stat.st_ino;
        }
        let keep = self.tree.is_as_told(request.node, &stat);
        reply.u64(self.handles.add_file(request.node, file));
        reply.u32(if keep { FOPEN_KEEP_CACHE } else { 0 });
        reply.u32(0);
        Ok(Done::Answered)
    }

    fn create(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (flags, mode, _umask, _open_flags) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
        let place = self.tree.child(request.node, body.name()?)?;
        let exclusive = OFlags::from_bits_retain(flags) & OFlags::EXCL;
        let flags = open_flags(flags) | exclusive | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let mode = Mode::from_raw_mode(mode & PERMISSIONS);
        let file = openat(&place.dir, &place.name, flags | OFlags::CLOEXEC, mode)?;
        self.made(&request, &place, reply)?;
        let node = self.tree.nodes.find(request.node, &place.name).ok_or(Errno::STALE)?;
        reply.u64(self.handles.add_file(node, file));
        reply.u64(0);
        Ok(Done::Answered)
    }

    fn read(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let (handle, offset, size) = (body.u64()?, body.u64()?, body.u32()?);
        let file = self.handles.file(handle)?;
        reply.0.resize(REPLY_HEADER + size.min(LARGEST_TRANSFER) as usize, 0);
        let mut filled = REPLY_HEADER;
        while filled < reply.0.len() {
            match pread(&file, &mut reply.0[filled..], offset + (filled - REPLY_HEADER) as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        reply.0.truncate(filled);
        Ok(Done::Answered)
    }

    fn write(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let (handle, offset, size) = (body.u64()?, body.u64()?, body.u32()?);
        let (_flags, _lock_owner, _open_flags) = (body.u32()?, body.u64()?, body.u64()?);
        let data = body.0.get(..size as usize).ok_or(Errno::INVAL)?;
        let file = self.handles.file(handle)?;
        // A machine that writes for long is still the one who writes.
        if let Some(node) = self.handles.node(handle) {
            self.own(node);
        }
        let mut written = 0;
        while written < data.len() {
            match pwrite(&file, &data[written..], offset + written as u64) {
                Ok(count) => written += count,
                Err(Errno::INTR) => {}
                // What is written is written; the next call meets the error again.
                Err(_) if written > 0 => break,
                Err(error) => return Err(error),
            }
        }
        reply.u32(u32::try_from(written).unwrap_or(size));
        reply.u32(0);
        Ok(Done::Answered)
    }

    fn copy(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let (from, mut from_offset, _node) = (body.u64()?, body.u64()?, body.u64()?);
        let (to, mut to_offset, length) = (body.u64()?, body.u64()?, body.u64()?);
        let (from, to) = (self.handles.file(from)?, self.handles.file(to)?);
        // The answer has 32 bits for it, and nobody else is served meanwhile.
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(64 << 20);
        let copied = copy_file_range(&from, Some(&mut from_offset), &to, Some(&mut to_offset), length)?;
        reply.u32(u32::try_from(copied).unwrap_or_default());
        reply.u32(0);
        Ok(Done::Answered)
    }

    fn fallocate(&mut self, mut body: Fields<'_>) -> Outcome {
        let (handle, offset, length, mode) = (body.u64()?, body.u64()?, body.u64()?, body.u32()?);
        let mode = FallocateFlags::from_bits(mode).ok_or(Errno::OPNOTSUPP)?;
        fallocate(self.handles.file(handle)?, mode, offset, length)?;
        Ok(Done::Answered)
    }

    fn seek(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let (handle, offset, whence) = (body.u64()?, body.u64()?, body.u32()?);
        let position = match whence {
            3 => SeekFrom::Data(offset),
            4 => SeekFrom::Hole(offset),
            _ => return Err(Errno::INVAL),
        };
        reply.u64(seek(self.handles.file(handle)?, position)?);
        Ok(Done::Answered)
    }

    /// A disk takes its time; others are served meanwhile.
    fn fsync(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        let (handle, flags, unique) = (body.u64()?, body.u32()?, request.unique);
        let (file, writer) = (self.handles.file(handle)?, Arc::clone(&self.writer));
        let sync = move || {
            let result = if flags & 1 == 0 { fsync(&file) } else { fdatasync(&file) };
            let mut reply = Reply::default();
            reply.begin();
            let code = result.map_or_else(|error| -error.raw_os_error(), |()| 0);
            // A machine that is gone waits for no answer.
            let _ = send(&writer, reply.finish(code, unique));
        };
        thread::Builder::new().name("fsync".into()).spawn(sync).map_err(|_| Errno::AGAIN)?;
        Ok(Done::Later)
    }

    fn readdir(&mut self, request: Request<'_>, reply: &mut Reply, plus: bool) -> Outcome {
        let mut body = request.body;
        let (handle, offset, size) = (body.u64()?, body.u64()?, body.u32()?);
        let dir = self.tree.dir(request.node)?;
        self.look_into(request.node, dir.as_fd());
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let entries = self.handles.entries(handle, offset, || openat(&dir, ".", flags, Mode::empty()))?;
        let limit = REPLY_HEADER + size.min(LARGEST_TRANSFER) as usize;
        let mut place = DirEntry { dir, name: Default::default() };
        let first = usize::try_from(offset).unwrap_or(usize::MAX).min(entries.len());
        for (next, listed) in (offset + 1..).zip(&entries[first..]) {
            let entry_size = directory_entry_size(&listed.name) + if plus { ENTRY_SIZE } else { 0 };
            if reply.0.len() + entry_size > limit {
                break;
            }
            if plus {
                let is_dots = matches!(listed.name.as_bytes(), b"." | b"..");
                place.name.clone_from(&listed.name);
                match if is_dots { Err(Errno::NOENT) } else { self.tree.enter(request.node, &place) } {
                    Ok((id, attributes)) => reply.entry(id, VALID, &attributes),
                    // Without a number the kernel takes the name alone.
                    Err(_) => reply.0.resize(reply.0.len() + ENTRY_SIZE, 0),
                }
            }
            let kind = if listed.kind == FileType::Unknown { 0 } else { listed.kind.as_raw_mode() >> 12 };
            reply.directory_entry(listed.inode, next, kind, &listed.name);
        }
        Ok(Done::Answered)
    }

    fn statfs(&mut self, reply: &mut Reply) -> Outcome {
        let stat = fstatvfs(self.tree.root())?;
        for value in [stat.f_blocks, stat.f_bfree, stat.f_bavail, stat.f_files, stat.f_ffree] {
            reply.u64(value);
        }
        for value in [stat.f_bsize, stat.f_namemax, stat.f_frsize] {
            reply.u32(u32::try_from(value).unwrap_or_default());
        }
        reply.0.resize(REPLY_HEADER + 80, 0);
        Ok(Done::Answered)
    }
}

fn init(mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
    let (_major, _minor, readahead, offered) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
    let wanted = ability::ASYNC_READ
        | ability::ATOMIC_O_TRUNC
        | ability::BIG_WRITES
        | ability::AUTO_INVAL_DATA
        | ability::DO_READDIRPLUS
        | ability::PARALLEL_DIROPS
        | ability::CACHE_SYMLINKS;
    for value in [7, 31, readahead, wanted & offered] {
        reply.u32(value);
    }
    // Requests that may wait in the background, and how many of them are a jam.
    reply.u16(64);
    reply.u16(48);
    reply.u32(LARGEST_TRANSFER);
    reply.u32(1); // times are exact to the nanosecond
    reply.0.resize(REPLY_HEADER + 64, 0);
    Ok(Done::Answered)
}

/// What of a program's flags makes sense for the file on the workstation.
fn open_flags(flags: u32) -> OFlags {
    let kept = OFlags::WRONLY | OFlags::RDWR | OFlags::APPEND | OFlags::TRUNC | OFlags::DSYNC | OFlags::SYNC;
    OFlags::from_bits_retain(flags) & kept
}

/// The call that follows no symbolic link is newer than the kernels we run on, so the file is opened without rights.
fn chmod(place: &Result<DirEntry, Errno>, open: Option<&OwnedFd>, mode: Mode) -> Result<(), Errno> {
    let place = match (place, open) {
        (Ok(place), _) => place,
        (Err(_), Some(file)) => return rustix::fs::fchmod(file, mode),
        (Err(error), None) => return Err(*error),
    };
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat(&place.dir, &place.name, flags, Mode::empty())?;
    rustix::fs::chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode)
}

/// Whether a `SETATTR` only makes programs on the machine notice a change.
fn is_notice(mut body: Fields<'_>) -> bool {
    let mut times = || {
        let valid = body.u32()?;
        for _ in 0..9 {
            body.u32()?;
        }
        let seconds = body.u64()?;
        let (_ctime, _atime_part, part) = (body.u64()?, body.u32()?, body.u32()?);
        Ok::<_, Errno>((valid & set::MTIME != 0, seconds, part))
    };
    let (seconds, part) = NOTICE_TIME;
    times() == Ok((true, u64::from_le_bytes(seconds.to_le_bytes()), part))
}

/// Writes a whole message.
pub(crate) fn send<W: Write>(writer: &Mutex<W>, message: &[u8]) -> std::io::Result<()> {
    writer.lock().unwrap_or_else(PoisonError::into_inner).write_all(message)
}
