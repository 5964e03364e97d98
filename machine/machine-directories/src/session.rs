//! Answers the requests of the machine's kernel, with one function for each kind of request, and decides how long the
//! kernel may cache the replies.
//!
//! A round trip costs far more than the work it requests. So where inotify sees every change, the kernel caches replies
//! for minutes, and changes invalidate them. Everywhere else the cache expires after a second.

mod attributes;
mod changes;
mod files;
mod loans;
mod names;
mod notices;
mod replay;
mod xattrs;

use std::collections::HashMap;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Instant;

pub(crate) use changes::PAUSE;
use changes::{Own, Queue};
use hostos_api::directories::{self, OPCODE_CAN_INVALIDATE};
use loans::{Caller, Loans};
use replay::Replayer;
use rustix::fs::AtFlags;
use rustix::io::Errno;

use crate::nodes::{Node, Role};
use crate::object::Stat;
use crate::tree::{Transport, Tree};
use crate::wire::{Fields, Notices, REPLY_HEADER, Reply, Request, Validity, ability, opcode};

/// The maximum number of bytes in one read or write over virtiofs.
pub(crate) const LARGEST_TRANSFER: u32 = 1 << 20;

/// The seconds for which the kernel may cache a reply if it will not be notified of changes.
const SHORT: u64 = 1;
/// The seconds for which the kernel may cache a reply if it will be notified of changes.
const LONG: u64 = 600;
/// The size of `fuse_init_out`.
const INIT_REPLY_SIZE: usize = 64;

/// The outcome of handling a request. The fields of the reply are written separately.
pub(crate) enum Done {
    Answered,
    /// This many bytes follow the header in the reply's buffers.
    Read(usize),
    /// The kernel expects no reply.
    Silent,
    /// A slow call, whose reply has no fields.
    Later(Box<dyn FnOnce() -> Result<(), Errno> + Send>),
}

type Outcome = Result<Done, Errno>;

/// The transport's buffers, for the data of reads and writes.
pub(crate) struct Data<'a, 'b> {
    pub(crate) request: &'a [IoSlice<'a>],
    /// Where the data of a write begins.
    pub(crate) skip: usize,
    pub(crate) reply: &'a mut [IoSliceMut<'b>],
}

/// The server's state for one FUSE mount on the machine.
pub(crate) struct Session {
    pub(crate) tree: Tree,
    queue: Queue,
    /// What the current request changes.
    own: Own,
    replayer: Option<Replayer>,
    /// Whether the machine passes name invalidations on to its kernel. This applies to shares that are served over a
    /// serial port.
    can_invalidate: bool,
    /// The notifications to send over the serial port before the next reply.
    pub(crate) notices: Notices,
    /// The threads whose `open` was rejected as stale, each with the time of the rejection. The rejection makes the
    /// kernel look the path up again.
    retrying: HashMap<u32, Instant>,
    /// The sender of the current request.
    caller: Caller,
    loans: Loans,
    /// Removed files that the watching thread is to close.
    pub(crate) removed: Vec<Arc<OwnedFd>>,
    uid: u32,
}

impl Session {
    /// Creates a session. It writes a byte to `waker` when a change is queued.
    pub(crate) fn new(transport: Transport, waker: UnixStream) -> Self {
        Self {
            tree: Tree::new(transport),
            queue: Queue::new(waker),
            own: Own::default(),
            replayer: None,
            can_invalidate: false,
            notices: Notices::default(),
            retrying: HashMap::new(),
            caller: Caller::User,
            loans: Loans::default(),
            removed: Vec::new(),
            uid: rustix::process::geteuid().as_raw(),
        }
    }

    pub(crate) fn handle(&mut self, request: Request<'_>, data: Data<'_, '_>, reply: &mut Reply) -> Outcome {
        self.read_events();
        self.caller = match request.uid {
            0 if self.replayer.as_ref().is_some_and(|it| it.thread == request.pid) => Caller::Replayer,
            uid if uid == self.uid => Caller::User,
            0 => Caller::Root,
            uid => Caller::Stranger(uid),
        };
        if let Some(outcome) = self.answer_replayer(request, reply) {
            return outcome;
        }
        let outcome = self.answer(request, data, reply);
        if matches!(self.caller, Caller::Stranger(_)) {
            self.own.nodes.iter().for_each(|id| self.loans.renew(*id));
        }
        // inotify queues an event during the call that causes it, so this request's events can be read now.
        if !self.own.is_empty() {
            self.read_events();
        }
        outcome
    }

    fn answer(&mut self, request: Request<'_>, data: Data<'_, '_>, reply: &mut Reply) -> Outcome {
        match request.opcode {
            opcode::INIT => self.init(request.body, reply),
            opcode::LOOKUP => self.lookup(request, reply),
            opcode::FORGET | opcode::BATCH_FORGET => Ok(self.forget(request)),
            opcode::GETATTR | opcode::STATX => self.getattr(request, reply),
            opcode::SETATTR => self.setattr(request, reply),
            opcode::ACCESS => self.access(request),
            opcode::STATFS => self.statfs(request, reply),
            opcode::READLINK => self.readlink(request, reply),
            opcode::SYMLINK => self.symlink(request, reply),
            opcode::MKNOD => self.mknod(request, reply),
            opcode::MKDIR => self.mkdir(request, reply),
            opcode::UNLINK => self.remove(request, AtFlags::empty()),
            opcode::RMDIR => self.remove(request, AtFlags::REMOVEDIR),
            opcode::RENAME | opcode::RENAME2 => self.rename(request),
            opcode::LINK => self.link(request, reply),
            opcode::OPENDIR => self.opendir(request, reply),
            opcode::READDIR | opcode::READDIRPLUS => self.readdir(request, reply),
            opcode::OPEN => self.open(request, reply),
            opcode::CREATE => self.create(request, reply),
            opcode::TMPFILE => self.tmpfile(request, reply),
            opcode::READ => self.read(request.body, data.reply),
            opcode::WRITE => self.write(request.body, &data, reply),
            opcode::COPY_FILE_RANGE => self.copy(request.body, reply),
            opcode::FALLOCATE => self.fallocate(request.body),
            opcode::LSEEK => self.seek(request.body, reply),
            opcode::FSYNC | opcode::FSYNCDIR => self.fsync(request),
            opcode::RELEASE => self.release(request),
            opcode::RELEASEDIR | opcode::DESTROY => Ok(Done::Answered),
            OPCODE_CAN_INVALIDATE => {
                self.can_invalidate = self.is_serial();
                Ok(Done::Silent)
            }
            opcode::INTERRUPT => Ok(Done::Silent),
            // Over a serial port the kernel checks no permissions, so an ACL would have no effect.
            opcode::GETXATTR if !self.is_serial() => self.getxattr(request, reply),
            opcode::LISTXATTR if !self.is_serial() => self.listxattr(request, reply),
            opcode::SETXATTR if !self.is_serial() => self.setxattr(request),
            opcode::REMOVEXATTR if !self.is_serial() => self.removexattr(request),
            // The kernel copes without the remaining operations, and requests most of them only once.
            _ => Err(Errno::NOSYS),
        }
    }

    fn is_serial(&self) -> bool {
        self.tree.transport == Transport::Serial
    }

    fn largest_transfer(&self) -> u32 {
        if self.is_serial() { directories::LARGEST_TRANSFER } else { LARGEST_TRANSFER }
    }

    fn init(&mut self, mut body: Fields<'_>, reply: &mut Reply) -> Outcome {
        let _major = body.u32()?;
        let _minor = body.u32()?;
        let readahead = body.u32()?;
        let offered = body.u32()?;
        self.tree.reset();
        self.queue.clear();
        self.replayer = None;
        let wanted = ability::ASYNC_READ
            | ability::ATOMIC_O_TRUNC
            | ability::BIG_WRITES
            | ability::DO_READDIRPLUS
            | ability::PARALLEL_DIROPS
            | ability::MAX_PAGES
            | ability::CACHE_SYMLINKS
            | ability::HANDLE_KILLPRIV_V2
            // `AUTO_INVAL_DATA` drops the cache even after the machine's own writes. Virtiofs does not need it, because
            // changes are replayed there.
            | if self.is_serial() { ability::AUTO_INVAL_DATA } else { ability::POSIX_ACL | ability::DONT_MASK };
        for value in [7, 31, readahead, wanted & offered] {
            reply.u32(value);
        }
        // The maximum number of background requests, and the congestion threshold.
        reply.u16(64);
        reply.u16(48);
        reply.u32(self.largest_transfer());
        reply.u32(1); // times are exact to the nanosecond
        reply.u16((self.largest_transfer() / 4096) as u16);
        reply.buffer.resize(REPLY_HEADER + INIT_REPLY_SIZE, 0);
        Ok(Done::Answered)
    }

    fn forget(&mut self, request: Request<'_>) -> Done {
        let mut body = request.body;
        if let (Ok(count), opcode::FORGET) = (body.u64(), request.opcode) {
            self.tree.nodes.forget(request.node, count);
            return Done::Silent;
        }
        while let (Ok(node), Ok(count)) = (body.u64(), body.u64()) {
            self.tree.nodes.forget(node, count);
        }
        Done::Silent
    }

    /// Returns a node's attributes as the caller should see them.
    fn for_caller(
        &mut self,
        id: u64,
        is_getattr: bool,
        (mut stat, mut validity): (Stat, Validity),
    ) -> (Stat, Validity) {
        let is_real =
            self.tree.nodes.get(id).is_some_and(|node| matches!(node.role, Role::File | Role::Source));
        if is_real && !self.is_serial() && stat.uid == self.uid && !stat.has_recorded_owner {
            self.loans.adapt(id, self.caller, is_getattr, &mut stat, &mut validity);
        }
        (stat, validity)
    }

    /// Decides how long the kernel may cache a node that was just found under one of its names.
    fn validity(&self, id: u64, stat: &Stat) -> Validity {
        let nodes = &self.tree.nodes;
        let Some(node) = nodes.get(id) else { return Validity::default() };
        let is_notified = self.can_invalidate || self.replayer.is_some();
        let seconds = |is_watched: bool| if is_notified && is_watched { LONG } else { SHORT };
        let (name, is_watched) = match self.tree.sources.get(&node.share) {
            // Do not cache the name, because a share's number may be reassigned to another share at any time.
            Some(source) if node.role == Role::Source => {
                (0, stat.is_dir() || source.parent.is_some_and(|parent| parent.sees_all))
            }
            _ => {
                let is_watched =
                    node.names.iter().all(|(parent, _)| nodes.get(*parent).is_some_and(Node::is_watched));
                (seconds(is_watched), is_watched)
            }
        };
        let attributes = match stat.is_dir() {
            true => seconds(is_watched && node.is_watched()),
            // The file may be changed through a hard link that is not watched.
            false if stat.links as usize > node.names.len() => 0,
            false => seconds(is_watched),
        };
        Validity { name, attributes }
    }
}
