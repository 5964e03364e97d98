//! A model of DRBD 8.4 with protocol C, including the habits that could lose a write:
//!
//! - A stale copy calls itself consistent.
//! - The failure of either disk does not suspend writes, and leaves no trace on that disk.
//! - The secondary acknowledges writes that are only in its cache.
//! - A suspended primary completes its writes if a restarted peer connects.
//! - The kernel reconnects by itself, and a resynchronisation copies only the blocks in the two bitmaps.
//!
//! Each write goes to a block of its own, so a copy's content is a set of numbers.

use std::collections::BTreeSet;
use std::mem::take;

use crate::agent::Content;
use crate::{Device, Disk, Link};

pub(super) type Blocks = BTreeSet<u32>;

/// The size of every copy.
pub(super) const SIZE: u64 = 1 << 30;
/// The generation of the data in which all blocks are zeros.
const ZEROS: u64 = u64::MAX;

/// A copy and its metadata, which survive a power cut.
#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub(super) blocks: Blocks,
    bitmap: Blocks,
    /// The blocks whose writes the peer has not flushed yet. They enter the bitmap when the link or the power fails.
    activity: Blocks,
    is_consistent: bool,
    data: u64,
    parent: u64,
    history: BTreeSet<u64>,
    was_primary: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Connection {
    #[default]
    StandAlone,
    Connecting(usize),
    /// The peer, and the number of the session.
    Connected(usize, u64),
}

/// One machine's device.
#[derive(Clone, Debug, Default)]
pub(super) struct Drbd {
    pub(super) file: File,
    /// The blocks that a power cut would lose.
    cache: Blocks,
    pub(super) connection: Connection,
    pub(super) is_primary: bool,
    pub(super) is_suspended: bool,
    pub(super) is_diskless: bool,
    /// Whether the disk is only `Consistent` instead of `UpToDate`, as it is after it was attached.
    is_unconfirmed: bool,
    is_peer_diskless: bool,
    is_syncing: bool,
    /// The writes that wait for the peer.
    pending: Blocks,
}

impl File {
    pub(super) fn new(content: Content, uuid: u64) -> Self {
        let zeros = Self { is_consistent: true, data: ZEROS, ..Self::default() };
        match content {
            Content::Unknown => Self::default(),
            Content::Zeros => zeros,
            Content::Filesystem => {
                let blocks = Blocks::from([0]);
                Self {
                    bitmap: blocks.clone(),
                    blocks,
                    data: uuid,
                    parent: ZEROS,
                    history: [ZEROS].into(),
                    ..zeros
                }
            }
        }
    }
}

impl Drbd {
    pub(super) fn attach(mut file: File) -> Self {
        let activity = take(&mut file.activity);
        file.bitmap.extend(activity);
        Self { file, is_unconfirmed: true, ..Self::default() }
    }

    pub(super) fn device(&self) -> Device {
        let disk = match (self.is_diskless, self.file.is_consistent) {
            (true, _) => Disk::Failed,
            (false, true) => Disk::Consistent,
            (false, false) => Disk::Inconsistent,
        };
        let link = match self.connection {
            Connection::StandAlone => Link::StandAlone,
            Connection::Connecting(_) => Link::Connecting,
            Connection::Connected(..) if self.is_diskless || self.is_peer_diskless => Link::Degraded,
            Connection::Connected(..) if self.is_syncing => Link::Syncing(50),
            Connection::Connected(..) => Link::Mirroring,
        };
        let File { data, parent, .. } = self.file;
        Device {
            is_primary: self.is_primary,
            is_suspended: self.is_suspended,
            disk,
            link,
            size: SIZE,
            data,
            parent,
        }
    }

    pub(super) fn content(&self) -> Blocks {
        &self.file.blocks | &self.cache
    }

    pub(super) fn flush(&mut self) {
        if !self.is_diskless {
            self.file.blocks.append(&mut self.cache);
        }
    }

    pub(super) fn promote(&mut self, uuid: u64) {
        assert!(self.file.is_consistent, "an inconsistent copy is promoted");
        assert_eq!(self.connection, Connection::StandAlone, "a connected copy is promoted");
        self.file.was_primary = true;
        self.is_primary = true;
        self.is_unconfirmed = false;
        self.rotate(uuid);
    }

    /// Fails while writes are in flight, because the filesystem is still mounted then.
    pub(super) fn demote(&mut self) {
        if self.pending.is_empty() {
            self.is_primary = false;
            self.file.was_primary = false;
        }
    }

    /// Starts a write, and returns the writes that are acknowledged.
    pub(super) fn write(&mut self, block: u32) -> Blocks {
        let is_connected = matches!(self.connection, Connection::Connected(..));
        if !self.is_primary || self.is_suspended || self.is_diskless && !is_connected {
            return Blocks::new();
        }
        if !self.is_diskless {
            self.file.blocks.insert(block);
            self.file.activity.insert(block);
        }
        self.pending.insert(block);
        if is_connected && !self.is_peer_diskless { Blocks::new() } else { self.complete_alone() }
    }

    /// Sends the pending writes. They are acknowledged only if the peer's answer arrives.
    pub(super) fn replicate(&mut self, peer: &mut Self, is_answered: bool) -> Blocks {
        if !peer.is_diskless {
            peer.cache.extend(&self.pending);
            if self.is_diskless {
                peer.file.bitmap.extend(&self.pending);
            }
        }
        if !is_answered {
            Blocks::new()
        } else if peer.is_diskless {
            self.complete_alone()
        } else if self.is_diskless && self.is_syncing {
            self.pending.clear();
            Blocks::new()
        } else {
            take(&mut self.pending)
        }
    }

    /// Ends an epoch, for which the peer flushes its cache.
    pub(super) fn barrier(&mut self, peer: &mut Self) {
        if !peer.is_diskless {
            peer.flush();
            self.file.activity.clone_from(&self.pending);
        }
    }

    /// Tells this side that the peer has lost its disk.
    pub(super) fn lose_peer_disk(&mut self, uuid: u64) {
        if !self.is_peer_diskless && !self.is_syncing {
            self.rotate(uuid);
        }
        self.is_peer_diskless = true;
    }

    /// Ends the session, and returns the writes that are acknowledged because of that.
    pub(super) fn lose_connection(&mut self, next: Connection, is_fenced: bool, uuid: u64) -> Blocks {
        let was_connected = matches!(self.connection, Connection::Connected(..));
        let is_peer_inconsistent = take(&mut self.is_syncing) && !self.is_peer_diskless;
        self.connection = next;
        self.is_peer_diskless = false;
        if !was_connected || !self.is_primary {
            // A primary that was demoted still has the writes in its transfer log that the peer has not flushed.
            let activity = take(&mut self.file.activity);
            self.file.bitmap.extend(activity);
            return Blocks::new();
        }
        if is_fenced && !is_peer_inconsistent && !self.is_diskless {
            self.is_suspended = true;
            return Blocks::new();
        }
        self.resume(uuid)
    }

    pub(super) fn resume(&mut self, uuid: u64) -> Blocks {
        self.is_suspended = false;
        self.rotate(uuid);
        self.complete_alone()
    }

    /// Performs the handshake between this primary and a secondary that discards its own changes. Returns the writes
    /// that are acknowledged because of it.
    pub(super) fn connect(&mut self, peer: &mut Self, session: u64, uuid: u64) -> Blocks {
        let (Connection::Connecting(theirs), Connection::Connecting(ours)) =
            (self.connection, peer.connection)
        else {
            return Blocks::new();
        };
        let own = &self.file;
        let other = &peer.file;
        let is_same = own.data == other.data && other.is_consistent;
        if self.is_suspended && is_same && peer.is_unconfirmed && !other.was_primary {
            let completed = self.resume(uuid);
            self.is_suspended = true;
            return completed;
        }
        let is_behind =
            other.is_consistent && (other.parent == own.data || other.history.contains(&own.data));
        let is_related = other.data == 0
            || [other.data, other.parent].iter().any(|it| *it == own.data || own.history.contains(it));
        if peer.is_primary || self.is_diskless || peer.is_diskless || is_behind || !is_related {
            self.connection = Connection::StandAlone;
            peer.connection = Connection::StandAlone;
            return Blocks::new();
        }
        if !is_same || other.was_primary {
            let is_full = other.data == 0 || ![other.data, other.parent].contains(&own.parent);
            let all = if is_full { &self.content() | &peer.content() } else { Blocks::new() };
            self.file.bitmap = &(&self.file.bitmap | &peer.file.bitmap) | &all;
            peer.file.is_consistent = false;
            peer.file.data = self.file.parent;
            self.is_syncing = true;
            peer.is_syncing = true;
        }
        self.connection = Connection::Connected(theirs, session);
        peer.connection = Connection::Connected(ours, session);
        peer.is_unconfirmed = false;
        self.is_suspended = false;
        Blocks::new()
    }

    /// Copies some of the blocks in the bitmap into the peer's cache, or finishes the resynchronisation.
    pub(super) fn resynchronise(&mut self, peer: &mut Self) {
        if !self.is_syncing || self.is_diskless || peer.is_diskless {
            return;
        }
        let content = self.content();
        for _ in 0..=self.file.bitmap.len() / 2 + 4 {
            let Some(block) = self.file.bitmap.pop_first() else { break };
            peer.cache.remove(&block);
            peer.file.blocks.remove(&block);
            peer.cache.extend(content.get(&block));
        }
        if self.file.bitmap.is_empty() {
            self.file.parent = 0;
            peer.flush();
            peer.file = File {
                blocks: take(&mut peer.file.blocks),
                activity: Blocks::new(),
                was_primary: false,
                ..self.file.clone()
            };
            self.is_syncing = false;
            peer.is_syncing = false;
        }
    }

    fn complete_alone(&mut self) -> Blocks {
        let pending = take(&mut self.pending);
        if self.is_diskless {
            return Blocks::new();
        }
        let activity = take(&mut self.file.activity);
        self.file.bitmap.extend(activity);
        pending
    }

    /// Begins a new generation of the data, unless the bitmap already tracks the changes since an earlier one.
    fn rotate(&mut self, uuid: u64) {
        if self.file.parent == 0 && !self.is_diskless {
            // DRBD's UUID of a copy that was just created is not 0.
            self.file.parent = std::mem::replace(&mut self.file.data, uuid).max(1);
            self.file.history.insert(self.file.parent);
        }
    }
}
