//! Answers the requests of the machine's kernel, one function for each. A request is done on the workstation with the
//! rights of the user who runs the server; the machine's kernel checks none, so every container may do what root may.

mod attributes;
mod cache;
mod files;

use std::io::Write;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use hostos_api::directories::{LARGEST_TRANSFER, NOTICE_TIME, OPCODE_CAN_INVALIDATE};
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, RenameFlags, fstatvfs, fsync, linkat, mkdirat, mknodat, openat,
    readlinkat, renameat_with, symlinkat, unlinkat,
};
use rustix::io::Errno;

use crate::handles::Handles;
use crate::owner::Owner;
use crate::tree::{DirEntry, Tree};
use crate::watch::Watch;
use crate::wire::{
    ENTRY_SIZE, Fields, Notices, REPLY_HEADER, Reply, Request, ability, directory_entry_size, opcode, set,
};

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
    /// Sent before the next reply, in the same write.
    notices: Notices,
    /// The machine passes invalidations of names on to its kernel.
    can_invalidate: bool,
}

impl<W: Write + Send + 'static> Session<W> {
    pub(crate) fn new(tree: Tree, is_read_only: bool, writer: Arc<Mutex<W>>) -> Self {
        Self {
            tree,
            handles: Handles::default(),
            is_read_only,
            writer,
            reply: Reply::default(),
            watch: None,
            notices: Notices::default(),
            can_invalidate: false,
        }
    }

    /// Notifies the machine of what is changed here from now on.
    pub(crate) fn notice(&mut self, watch: Watch) {
        self.watch = Some(watch);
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
        let sent = self.send_after_notices(reply.finish(code, request.unique));
        self.reply = reply;
        sent
    }

    fn send_after_notices(&mut self, message: &[u8]) -> std::io::Result<()> {
        let Notices(notices) = std::mem::take(&mut self.notices);
        if notices.is_empty() {
            send(&self.writer, message)
        } else {
            send(&self.writer, &[&notices, message].concat())
        }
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
            OPCODE_CAN_INVALIDATE => {
                self.can_invalidate = true;
                Ok(Done::Silent)
            }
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
            Ok((id, attributes)) => reply.entry(id, self.validity(id, &attributes), &attributes),
            Err(Errno::NOENT) => {
                // Node 0: it may remember for a while that there is none.
                reply.u64(0);
                reply.u64(0);
                reply.u64(cache::SHORT);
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
        reply.entry(id, self.validity(id, &attributes), &attributes);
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
        reply.entry(id, self.validity(id, &attributes), &attributes);
        Ok(Done::Answered)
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
                    Ok((id, attributes)) => reply.entry(id, self.validity(id, &attributes), &attributes),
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
