//! Requests about open files and their contents.

use std::{io::Write, os::fd::OwnedFd, sync::Arc, thread};

use hostos_api::directories::LARGEST_TRANSFER;
use rustix::fs::{
    FallocateFlags, FileType, Mode, OFlags, SeekFrom, copy_file_range, fallocate, fdatasync, fstat, fsync,
    openat, seek,
};
use rustix::io::{Errno, pread, pwrite};

use super::{Done, Outcome, PERMISSIONS, Session, send};
use crate::wire::{FOPEN_KEEP_CACHE, Fields, REPLY_HEADER, Reply, Request};

/// Files up to this size are sent along with their first `OPEN`: the kernel's first read would fetch as much.
const SMALL_FILE: usize = 16 << 10;

impl<W: Write + Send + 'static> Session<W> {
    pub(super) fn open(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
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
            // The name stands for another file by now. On this error the kernel looks it up again and learns the new file's
            // number, and who has the old one open keeps it. It comes back with the old number only if there is no name to
            // look up: a container was given that file alone.
            if !std::mem::replace(&mut node.is_replaced, true) {
                return Err(Errno::STALE);
            }
            node.inode = stat.st_ino;
        }
        let keep = self.tree.is_as_reported(request.node, &stat);
        let is_first = self.mark_opened(request.node);
        if !keep {
            self.notices.invalidate_attributes(request.node);
        } else if is_first
            && !changes
            && let Some(content) = small_content(&file, stat.st_size)
        {
            self.notices.store(request.node, &content);
        }
        reply.u64(self.handles.add_file(request.node, file));
        reply.u32(if keep { FOPEN_KEEP_CACHE } else { 0 });
        reply.u32(0);
        Ok(Done::Answered)
    }

    /// Whether this is the node's first open. Only then may content be pushed: later a pending read may hold a page,
    /// and the machine would wait for that page before it passes the read on.
    fn mark_opened(&mut self, node: u64) -> bool {
        self.tree.nodes.get_mut(node).is_some_and(|node| !std::mem::replace(&mut node.was_opened, true))
    }

    pub(super) fn create(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let mut body = request.body;
        let (flags, mode, _umask, _open_flags) = (body.u32()?, body.u32()?, body.u32()?, body.u32()?);
        let place = self.tree.child(request.node, body.name()?)?;
        let exclusive = OFlags::from_bits_retain(flags) & OFlags::EXCL;
        let flags = open_flags(flags) | exclusive | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let mode = Mode::from_raw_mode(mode & PERMISSIONS);
        let file = openat(&place.dir, &place.name, flags | OFlags::CLOEXEC, mode)?;
        self.made(&request, &place, reply)?;
        let node = self.tree.nodes.find(request.node, &place.name).ok_or(Errno::STALE)?;
        self.mark_opened(node);
        reply.u64(self.handles.add_file(node, file));
        reply.u64(0);
        Ok(Done::Answered)
    }

    pub(super) fn read(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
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

    pub(super) fn write(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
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

    pub(super) fn copy(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let (from, mut from_offset, _node) = (body.u64()?, body.u64()?, body.u64()?);
        let (to, mut to_offset, length) = (body.u64()?, body.u64()?, body.u64()?);
        let (from, to) = (self.handles.file(from)?, self.handles.file(to)?);
        // The answer has 32 bits for it, and no other request is served meanwhile.
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(64 << 20);
        let copied = copy_file_range(&from, Some(&mut from_offset), &to, Some(&mut to_offset), length)?;
        reply.u32(u32::try_from(copied).unwrap_or_default());
        reply.u32(0);
        Ok(Done::Answered)
    }

    pub(super) fn fallocate(&mut self, mut body: Fields<'_>) -> Outcome {
        let (handle, offset, length, mode) = (body.u64()?, body.u64()?, body.u64()?, body.u32()?);
        let mode = FallocateFlags::from_bits(mode).ok_or(Errno::OPNOTSUPP)?;
        fallocate(self.handles.file(handle)?, mode, offset, length)?;
        Ok(Done::Answered)
    }

    pub(super) fn seek(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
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
    pub(super) fn fsync(&mut self, request: Request<'_>) -> Outcome {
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
}

/// What of a program's flags makes sense for the file on the workstation.
fn open_flags(flags: u32) -> OFlags {
    let kept = OFlags::WRONLY | OFlags::RDWR | OFlags::APPEND | OFlags::TRUNC | OFlags::DSYNC | OFlags::SYNC;
    OFlags::from_bits_retain(flags) & kept
}

fn small_content(file: &OwnedFd, size: i64) -> Option<Vec<u8>> {
    let size = usize::try_from(size).ok().filter(|size| (1..=SMALL_FILE).contains(size))?;
    let mut content = vec![0; size];
    (pread(file, &mut content[..], 0) == Ok(size)).then_some(content)
}
