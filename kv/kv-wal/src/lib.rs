//! A write-ahead log for one consensus group: numbered entries, and a few slots (vote, committed, purged) that keep
//! only their newest value. Synchronous; it starts no thread and knows nothing of consensus.
//!
//! [`Wal::write`] puts many records into one frame, with one write and one sync. A frame is the unit of atomicity: it
//! has one checksum and a sequence number, and is durable before the next frame is written. On opening, an invalid
//! frame with no valid frame after it is therefore a torn write, and is discarded. If a valid frame follows, durable
//! data was damaged, and the log refuses to open. After a failed write or sync, the log rejects all operations, because
//! the disk's contents are unknown and a second sync could falsely succeed. A full disk is different: space is
//! allocated before writing, so the write can be retried.
//!
//! Unsynced data survives a process crash but not a power loss. Opening therefore rewrites and syncs the last frame
//! before a caller relies on it. No earlier frame can be unsynced.
//!
//! The log preallocates disk space, and also writes zeros ahead of the frames. The zeros are needed because the first
//! write to a preallocated block changes the file's extents, and a sync then waits for the file system's journal. On
//! ext4, 1500 synced frames of 1.1 KiB need 1500 journal commits without the zeros, and 25 with them.
//!
//! Each segment starts with the newest values of the slots. An old segment is deleted once all its entries are purged.
//!
//! The log accesses its files through the [`Disk`] trait. [`RealDisk`] uses the file system, while [`sim::SimDisk`]
//! loses unsynced data, tears writes and fails on demand.

mod disk;
mod frame;
mod index;
mod open;
pub mod sim;
mod wal;

pub use disk::{Disk, DiskFile, RealDisk};
pub use frame::Record;
pub use index::Reader;
pub use wal::{Options, Slots, Wal};

/// Why a log operation failed.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    #[error("could not {what} `{file}`")]
    Io {
        what: &'static str,
        file: String,
        #[source]
        source: std::io::Error,
    },
    /// The log is damaged and intact data follows, so the cause is not a torn write. Entries that other members rely on
    /// may be lost.
    #[error(
        "`{file}` is damaged at byte {offset}, with intact data after it; replace this member or restore the file"
    )]
    Corrupt { file: String, offset: u64 },
    /// The entry does not follow the last one.
    #[error("entry {got} does not follow entry {last}")]
    Gap { last: u64, got: u64 },
    /// An earlier write failed, so the state of the log is unknown.
    #[error("an earlier write failed; the process must restart")]
    Poisoned,
    /// The entry was purged or never written.
    #[error("entry {0} is not in the log")]
    Missing(u64),
    #[error("`{0}` was written by a newer version")]
    Newer(String),
}
