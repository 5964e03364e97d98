//! Handles the requests for open files and their contents.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{
    FallocateFlags, FileType, Mode, OFlags, SeekFrom, copy_file_range, fallocate, fcntl_getfl, fdatasync,
    fsync, openat, seek,
};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv, pwritev2};

use super::attributes::drop_privileges;
use super::changes::What;
use super::loans::Caller;
use super::xattrs::creation_mode;
use super::{Data, Done, Outcome, Session};
use crate::object::{Object, Stat, overriding};
use crate::owner::real_mode;
use crate::wire::{Fields, REPLY_HEADER, Reply, Request, Validity, opcode, opened};

/// Over a serial port, files up to this size are sent along with their first `OPEN`.
const SMALL_FILE: usize = 16 << 10;
/// The time within which the kernel retries an `open` that was rejected as stale.
const RETRY: Duration = Duration::from_secs(2);

/// The kernel's flag `FUSE_OPEN_KILL_SUIDGID`.
const OPEN_DROPS_PRIVILEGES: u32 = 1;
/// The kernel's flag `FUSE_WRITE_CACHE`. The next constant is `FUSE_WRITE_KILL_SUIDGID`.
const WRITE_OF_MAPPING: u32 = 1;
const WRITE_DROPS_PRIVILEGES: u32 = 1 << 2;

impl Session {
    /// Opens the file as it is now, even if its latest change has not been replayed yet.
    pub(super) fn open(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let id = request.node;
        let mut body = request.body;
        let flags = open_flags(body.u32()?);
        let extra = body.u32()?;
        let found = self.tree.resolve(id);
        let shown = self.tree.nodes.get(id).ok_or(Errno::STALE)?.shown;
        let is_as_shown =
            |it: &Object| it.is_named() && (it.stat.modified, it.stat.size) == (shown.modified, shown.size);
        // On ESTALE the kernel looks the path up again, once. It returns to the same outdated node if it has no name to
        // look up: the file is mounted alone, or opened through /proc.
        let is_retry = self.retrying.remove(&request.pid).is_some_and(|since| since.elapsed() < RETRY);
        if !is_retry && !found.as_ref().is_ok_and(is_as_shown) {
            self.retrying.retain(|_, since| since.elapsed() < RETRY);
            self.retrying.insert(request.pid, Instant::now());
            return Err(Errno::STALE);
        }
        let mut object = found.or_else(|_| self.tree.successor(id).ok_or(Errno::NOENT))?;
        if !object.stat.is_file() {
            return Err(Errno::STALE);
        }
        if !flags.is_empty() {
            object = object.writable()?;
            if matches!(self.caller, Caller::Stranger(_)) {
                self.loans.renew(id);
            }
        }
        self.own.nodes.extend(flags.contains(OFlags::TRUNC).then_some(id));
        let before = object.stat;
        let file = object.open(flags)?;
        if extra & OPEN_DROPS_PRIVILEGES != 0 && flags.contains(OFlags::TRUNC) && shown.mode & 0o6000 != 0 {
            self.set_rights(&mut object, false, drop_privileges)?;
            self.refresh(id);
        }
        let node = self.tree.nodes.get_mut(id).ok_or(Errno::STALE)?;
        let is_first = !node.was_opened;
        let keep = node.cached.replace(before.version()) == Some(before.version()) || is_first;
        if !flags.is_empty() {
            self.changed_by_machine(id, &before, &Stat::of(&file)?);
        }
        if self.is_serial() && !is_as_shown(&object) {
            self.notices.invalidate_attributes(id);
        } else if self.is_serial() && is_first && flags.is_empty() {
            // Push the content only at the first open. Later, a pending read may have locked a page, and the machine
            // would wait for that page before passing the read on.
            small_content(&file, before.size).inspect(|content| self.notices.store(id, content));
        }
        let caching = match keep {
            // Bypass the kernel's cache, which still has the pages and the size of the replaced file.
            _ if before.identity != shown.identity && !object.is_named() && !self.is_serial() => {
                opened::DIRECT_IO
            }
            true => opened::KEEP_CACHE,
            false => 0,
        };
        reply.opened(self.tree.add_handle(id, file, object.export), caching);
        Ok(Done::Answered)
    }

    pub(super) fn create(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let given = body.u32()?;
        let mode = body.u32()?;
        let umask = body.u32()?;
        let _extra = body.u32()?;
        let (dir, name) = self.change_in(request.node, body.name()?)?;
        let mode = creation_mode(&dir, mode, umask);
        self.retrying.remove(&request.pid);
        let flags = open_flags(given) | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let real = Mode::from_raw_mode(real_mode(FileType::RegularFile, mode));
        let file = match overriding(&[&dir], || openat(&dir.fd, &name.1, flags, real)) {
            // The file was created on the workstation meanwhile. ESTALE makes the kernel look it up and check the
            // caller's rights.
            Err(Errno::EXIST) if given & OFlags::EXCL.bits() == 0 => return Err(Errno::STALE),
            file => file?,
        };
        let object = Object::new(
            Arc::new(file.try_clone().map_err(|_| Errno::MFILE)?),
            &dir.export,
            dir.path_of(&name.1)?,
        )?;
        let id = self.created(request, &name, object, mode, reply)?;
        if let Some(node) = self.tree.nodes.get_mut(id) {
            node.cached = Some(node.shown.version());
        }
        reply.opened(self.tree.add_handle(id, file, dir.export), 0);
        Ok(Done::Answered)
    }

    /// Handles `O_TMPFILE`. The file is accessed through its handle until a link gives it a name.
    pub(super) fn tmpfile(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let _flags = body.u32()?;
        let mode = body.u32()?;
        let umask = body.u32()?;
        let dir = self.tree.dir(request.node)?.writable()?;
        let mode = creation_mode(&dir, mode, umask);
        let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
        let real = Mode::from_raw_mode(real_mode(FileType::RegularFile, mode));
        let file = overriding(&[&dir], || openat(&dir.fd, ".", flags, real))?;
        let copy = Arc::new(file.try_clone().map_err(|_| Errno::MFILE)?);
        let mut object = Object::new(copy, &dir.export, Default::default())?;
        self.give_to_creator(request, &mut object, mode)?;
        let (id, stat) = self.tree.enter_unnamed(object)?;
        reply.entry(id, Validity::default(), &stat);
        reply.opened(self.tree.add_handle(id, file, dir.export), 0);
        Ok(Done::Answered)
    }

    pub(super) fn release(&mut self, request: Request<'_>) -> Outcome {
        let handle = { request.body }.u64()?;
        if self
            .file(handle)
            .and_then(fcntl_getfl)
            .is_ok_and(|flags| flags.intersects(OFlags::WRONLY | OFlags::RDWR))
        {
            self.own.closed = Some(request.node);
        }
        self.tree.close(handle);
        Ok(Done::Answered)
    }

    fn file(&self, handle: u64) -> Result<Arc<OwnedFd>, Errno> {
        self.tree.handles.get(&handle).map(|handle| Arc::clone(&handle.file)).ok_or(Errno::BADF)
    }

    /// Runs `change` on the open file with this handle, and records that the machine itself made the change.
    fn changing<T>(
        &mut self,
        handle: u64,
        change: impl FnOnce(&Object) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let object = self.tree.by_handle(handle)?.writable()?;
        let id = self.tree.handles[&handle].node;
        self.own.nodes.push(id);
        let result = change(&object);
        self.changed_by_machine(id, &object.stat, &Stat::of(&object.fd)?);
        result
    }

    pub(super) fn read(&mut self, mut body: Fields<'_>, buffers: &mut [IoSliceMut<'_>]) -> Outcome {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let size = body.u32()?;
        let file = self.file(handle)?;
        let mut window = Window { skip: REPLY_HEADER, take: size.min(self.largest_transfer()) as usize };
        let parts = buffers.iter_mut().map(|part| {
            let range = window.of(part.len());
            IoSliceMut::new(&mut part[range])
        });
        let mut parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
        let mut left = &mut parts[..];
        let mut count = 0;
        while !left.is_empty() {
            match preadv(&file, left, offset.saturating_add(count as u64)) {
                Ok(0) => break,
                Ok(read) => {
                    count += read;
                    IoSliceMut::advance_slices(&mut left, read);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Done::Read(count))
    }

    pub(super) fn write(&mut self, mut body: Fields<'_>, data: &Data<'_, '_>, reply: &mut Reply) -> Outcome {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let size = body.u32()?;
        let extra = body.u32()?;
        let _lock_owner = body.u64()?;
        let flags = body.u32()?;
        let id = self.tree.handles.get(&handle).ok_or(Errno::BADF)?.node;
        let mut window = Window { skip: data.skip, take: size as usize };
        let parts = data.request.iter().map(|part| IoSlice::new(&part[window.of(part.len())]));
        let mut parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
        // The workstation may have appended too, so the end is not always where the kernel takes it to be.
        let appends = flags & OFlags::APPEND.bits() != 0 && extra & WRITE_OF_MAPPING == 0;
        let how = if appends { ReadWriteFlags::APPEND } else { ReadWriteFlags::empty() };
        let (count, end) = self.changing(handle, |object| {
            let mut left = &mut parts[..];
            let mut count = 0;
            while !left.is_empty() {
                match pwritev2(&object.fd, left, offset.saturating_add(count as u64), how) {
                    Ok(0) => break,
                    Ok(written) => {
                        count += written;
                        IoSlice::advance_slices(&mut left, written);
                    }
                    Err(Errno::INTR) => {}
                    // Report a partial write. The next call will get the same error.
                    Err(_) if count > 0 => break,
                    Err(error) => return Err(error),
                }
            }
            Ok((count, object.stat.size))
        })?;
        let node = self.tree.nodes.get_mut(id).ok_or(Errno::STALE)?;
        if appends && end != offset {
            node.cached = None;
            if let Some(name) = node.names.first() {
                self.queue.push(What::Modify, name.clone(), false);
            }
        }
        if extra & WRITE_DROPS_PRIVILEGES != 0 && node.shown.mode & 0o6000 != 0 {
            self.set_rights(&mut self.tree.by_handle(handle)?, false, drop_privileges)?;
            self.refresh(id);
        }
        reply.u32(u32::try_from(count).unwrap_or(size));
        reply.u32(0);
        Ok(Done::Answered)
    }

    pub(super) fn copy(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let from = self.file(body.u64()?)?;
        let mut from_offset = body.u64()?;
        let _node = body.u64()?;
        let to = body.u64()?;
        let mut to_offset = body.u64()?;
        let length = body.u64()?;
        // Limit the length: the reply has only 32 bits for it, and no other request is served during the copy.
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(64 << 20);
        let copy = |to: &Object| {
            copy_file_range(&from, Some(&mut from_offset), &to.fd, Some(&mut to_offset), length)
        };
        reply.u32(u32::try_from(self.changing(to, copy)?).unwrap_or_default());
        reply.u32(0);
        Ok(Done::Answered)
    }

    pub(super) fn fallocate(&mut self, mut body: Fields<'_>) -> Outcome {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let length = body.u64()?;
        let mode = body.u32()?;
        let mode = FallocateFlags::from_bits(mode).ok_or(Errno::OPNOTSUPP)?;
        self.changing(handle, |object| fallocate(&object.fd, mode, offset, length))?;
        Ok(Done::Answered)
    }

    pub(super) fn seek(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let whence = body.u32()?;
        let position = match whence {
            3 => SeekFrom::Data(offset),
            4 => SeekFrom::Hole(offset),
            _ => return Err(Errno::INVAL),
        };
        reply.u64(seek(self.file(handle)?, position)?);
        Ok(Done::Answered)
    }

    /// Syncs a file as deferred work, so that other requests are served meanwhile.
    pub(super) fn fsync(&mut self, request: Request<'_>) -> Outcome {
        let mut body = request.body;
        let handle = body.u64()?;
        let is_data_only = body.u32()? & 1 != 0;
        let file = match request.opcode {
            opcode::FSYNCDIR => Arc::new(self.tree.dir(request.node)?.open(OFlags::RDONLY)?),
            _ => self.file(handle)?,
        };
        Ok(Done::Later(Box::new(move || if is_data_only { fdatasync(&file) } else { fsync(&file) })))
    }
}

/// A range of bytes that is spread over several buffers.
struct Window {
    skip: usize,
    take: usize,
}

impl Window {
    /// Returns the part of the next buffer that is inside the window.
    fn of(&mut self, length: usize) -> std::ops::Range<usize> {
        let start = self.skip.min(length);
        let count = self.take.min(length - start);
        self.skip -= start;
        self.take -= count;
        start..start + count
    }
}

/// Translates the machine's open flags. The result is empty for a read-only open. `O_APPEND` is dropped because each
/// write says whether it appends, and the sync flags are dropped because the kernel sends an `FSYNC` after each
/// synchronous write.
///
/// The machine may have another architecture. The flags used here have the same values on amd64 and arm64, and so do
/// `O_EXCL` and `O_APPEND`. However, `O_DIRECTORY`, `O_NOFOLLOW`, `O_DIRECT` and `O_LARGEFILE` differ, and must not be
/// passed on.
fn open_flags(flags: u32) -> OFlags {
    OFlags::from_bits_retain(flags) & (OFlags::WRONLY | OFlags::RDWR | OFlags::TRUNC)
}

fn small_content(file: &OwnedFd, size: u64) -> Option<Vec<u8>> {
    let size = usize::try_from(size).ok().filter(|size| (1..=SMALL_FILE).contains(size))?;
    let mut content = vec![0; size];
    (pread(file, &mut content[..], 0) == Ok(size)).then_some(content)
}

#[test]
fn flags_whose_numbers_depend_on_the_architecture_are_dropped() {
    assert_eq!(open_flags(0o74_0000 | 0o1002), OFlags::RDWR | OFlags::TRUNC);
    assert_eq!((OFlags::EXCL.bits(), OFlags::APPEND.bits()), (0o200, 0o2000));
}
