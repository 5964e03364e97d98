//! Requests that read and change size, mode, owner and times.

use std::{
    io::Write,
    os::fd::{AsFd as _, AsRawFd as _, OwnedFd},
    sync::Arc,
};

use rustix::fs::{
    AtFlags, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, ftruncate, openat, utimensat,
};
use rustix::io::Errno;

use super::{Done, Outcome, PERMISSIONS, Session};
use crate::{
    nodes::ROOT,
    owner::Owner,
    tree::DirEntry,
    wire::{Attributes, Reply, Request, set},
};

impl<W: Write + Send + 'static> Session<W> {
    /// What a file is, also one that is still open while its name is gone or stands for another.
    pub(super) fn attributes(&mut self, node: u64) -> Result<Attributes, Errno> {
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

    pub(super) fn getattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let attributes = self.attributes(request.node)?;
        reply.u64(self.validity(request.node, &attributes).attributes);
        reply.u64(0);
        reply.attributes(&attributes);
        Ok(Done::Answered)
    }

    pub(super) fn setattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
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
