//! Handles the requests that read and change a file's size, mode, owner and times.

use hostos_api::directories::NOTICE_TIME;
use rustix::fs::{
    AtFlags, CWD, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, fstatvfs, ftruncate, utimensat,
};
use rustix::io::Errno;

use super::{Done, LONG, Outcome, Session};
use crate::nodes::Role;
use crate::object::{Object, Stat};
use crate::owner::{Record, real_mode};
use crate::wire::{REPLY_HEADER, Reply, Request, Validity, opcode, set};

impl Session {
    /// Returns the current attributes of a node. `object` is its file, or `None` if the file is gone.
    pub(super) fn current(&mut self, id: u64, object: Option<&Object>) -> Result<(Stat, Validity), Errno> {
        let stat = object.map(|object| self.tree.present(object));
        let node = self.tree.nodes.get_mut(id).ok_or(Errno::STALE)?;
        let Some(mut stat) = stat else {
            let attributes = if node.role == Role::Virtual { LONG } else { 0 };
            return Ok((node.shown, Validity { name: 0, attributes }));
        };
        if node.role == Role::Source {
            stat.links = stat.links.max(1);
            node.shown = stat;
        } else {
            node.shown = Stat { identity: node.shown.identity, ..stat };
        }
        let is_named = object.is_some_and(Object::is_named);
        Ok((stat, if is_named { self.validity(id, &stat) } else { Validity::default() }))
    }

    pub(super) fn getattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let object = self.tree.resolve(request.node).ok().or_else(|| self.tree.successor(request.node));
        let current = self.current(request.node, object.as_ref())?;
        let (stat, validity) = self.for_caller(request.node, true, current);
        if request.opcode == opcode::STATX {
            reply.statx(validity.attributes, &stat);
        } else {
            reply.attributes(validity.attributes, &stat);
        }
        Ok(Done::Answered)
    }

    pub(super) fn setattr(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        let id = request.node;
        let mut body = request.body;
        let valid = body.u32()?;
        let _padding = body.u32()?;
        let handle = body.u64()?;
        let size = body.u64()?;
        let _lock_owner = body.u64()?;
        let atime = body.u64()?.cast_signed();
        let mtime = body.u64()?.cast_signed();
        let _ctime = body.u64()?;
        let atime_part = body.u32()?;
        let mtime_part = body.u32()?;
        let _ctime_part = body.u32()?;
        let mode = body.u32()?;
        let _unused = body.u32()?;
        let uid = body.u32()?;
        let gid = body.u32()?;
        let has = |flag: u32| valid & flag != 0;
        if self.is_serial() && has(set::MTIME) && (mtime, mtime_part) == NOTICE_TIME {
            return self.noticed(id, reply);
        }
        let object = match has(set::FH) {
            true if self.tree.handles.get(&handle).is_some_and(|open| open.node == id) => {
                self.tree.by_handle(handle)
            }
            true => Err(Errno::BADF),
            false => self.tree.resolve(id).or_else(|error| self.tree.successor(id).ok_or(error)),
        };
        let mut object = object?.writable()?;
        let before = object.stat;
        self.own.nodes.push(id);
        self.own.nodes.extend(self.tree.nodes.ancestry(id).next().map(|(parent, _)| *parent));
        // A descriptor that is not open for writing cannot be truncated, so reopen the file in that case.
        if has(set::SIZE) && ftruncate(&object.fd, size).is_err() {
            ftruncate(object.open(OFlags::WRONLY)?, size)?;
        }
        if has(set::MODE | set::UID | set::GID | set::KILL_SUIDGID) {
            self.set_rights(&mut object, has(set::MODE), |stat| {
                stat.uid = if has(set::UID) { uid } else { stat.uid };
                stat.gid = if has(set::GID) { gid } else { stat.gid };
                if has(set::MODE) {
                    stat.mode = mode;
                } else {
                    drop_privileges(stat);
                }
            })?;
        }
        if has(set::ATIME | set::MTIME) {
            let time = |given: u32, now: u32, tv_sec: i64, part: u32| {
                let tv_nsec = match (has(now), has(given)) {
                    (true, _) => UTIME_NOW,
                    (false, true) => i64::from(part),
                    (false, false) => UTIME_OMIT,
                };
                Timespec { tv_sec, tv_nsec }
            };
            let times = Timestamps {
                last_access: time(set::ATIME, set::ATIME_NOW, atime, atime_part),
                last_modification: time(set::MTIME, set::MTIME_NOW, mtime, mtime_part),
            };
            utimensat(CWD, object.link(), &times, AtFlags::empty())?;
        }
        object.refresh()?;
        self.changed_by_machine(id, &before, &object.stat);
        let current = self.current(id, Some(&object))?;
        let (stat, validity) = self.for_caller(id, false, current);
        reply.attributes(validity.attributes, &stat);
        Ok(Done::Answered)
    }

    /// Changes owner and mode as the machine sees them.
    pub(super) fn set_rights(
        &mut self,
        object: &mut Object,
        is_chmod: bool,
        change: impl FnOnce(&mut Stat),
    ) -> Result<(), Errno> {
        object.refresh()?;
        let old = self.tree.present(object);
        let kind = object.stat.kind();
        let mut new = old;
        change(&mut new);
        let record = self.tree.owners.read(object);
        let mode = if is_chmod || new.mode != old.mode {
            object.chmod(real_mode(kind, new.mode))?;
            Record::new(new.uid, new.gid, kind, new.mode).mode
        } else {
            record.and_then(|record| record.mode)
        };
        let wanted = Record { uid: new.uid, gid: new.gid, mode };
        if wanted == record.unwrap_or(Record { uid: old.uid, gid: old.gid, mode: None }) {
            return Ok(());
        }
        self.tree.owners.write(object, wanted)
    }

    /// Records that the machine itself has changed a file from `before` to `after`. Its kernel already knows that
    /// change, so the cached content still counts as valid.
    pub(super) fn changed_by_machine(&mut self, id: u64, before: &Stat, after: &Stat) {
        let Some(node) = self.tree.nodes.get_mut(id) else { return };
        if node.cached == Some(before.version()) {
            node.cached = Some(after.version());
        }
        let shown = &mut node.shown;
        if (shown.modified, shown.size) == (before.modified, before.size) {
            (shown.changed, shown.modified, shown.size) = after.version();
        }
    }

    /// Answers `ACCESS`. This request occurs only over a serial port, where the kernel checks no permissions and every
    /// container has root's access.
    pub(super) fn access(&mut self, request: Request<'_>) -> Outcome {
        const EXECUTE: u32 = 1;
        const WRITE: u32 = 2;
        let mask = { request.body }.u32()?;
        let object = self.tree.resolve(request.node)?;
        let stat = self.tree.present(&object);
        if mask & WRITE != 0 && object.export.is_read_only {
            return Err(Errno::ROFS);
        }
        let is_denied = (mask & EXECUTE != 0 && !stat.is_dir() && stat.mode & 0o111 == 0)
            || (mask & WRITE != 0 && request.uid != 0 && stat.mode & 0o222 == 0);
        if is_denied { Err(Errno::ACCESS) } else { Ok(Done::Answered) }
    }

    pub(super) fn statfs(&mut self, request: Request<'_>, reply: &mut Reply) -> Outcome {
        /// The size of `fuse_statfs_out`.
        const STATFS_REPLY_SIZE: usize = 80;
        let mut counts = [0; 5];
        let mut sizes = [4096, 255, 4096];
        if let Ok(object) = self.tree.resolve(request.node) {
            let stat = fstatvfs(&object.fd)?;
            counts = [stat.f_blocks, stat.f_bfree, stat.f_bavail, stat.f_files, stat.f_ffree];
            sizes = [stat.f_bsize, stat.f_namemax, stat.f_frsize];
        }
        counts.into_iter().for_each(|count| reply.u64(count));
        sizes.into_iter().for_each(|size| reply.u32(u32::try_from(size).unwrap_or_default()));
        reply.buffer.resize(REPLY_HEADER + STATFS_REPLY_SIZE, 0);
        Ok(Done::Answered)
    }
}

/// Clears the set-uid and set-gid bits, as `chown` and a write by an ordinary user do.
pub(super) fn drop_privileges(stat: &mut Stat) {
    if !stat.is_dir() {
        stat.mode &= if stat.mode & 0o010 == 0 { !0o4000 } else { !0o6000 };
    }
}
