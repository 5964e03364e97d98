//! Reads a tree that a container controls and keeps changing. Backups share these functions with the mirror's source, so
//! that both trust the same timestamps, and neither can be led out of the tree.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::time::{Duration, SystemTime};

use rustix::fs::Statx;
use rustix::io::Errno;

pub use crate::metadata::{Inode, status};
pub use crate::tree::{open_below, reopen};

/// How old a ctime must be before it can be trusted. A second change within the same tick of the clock leaves the ctime
/// as it is, and a write sets the ctime before it changes the data.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// Returns whether any further change of an inode will change its ctime. Its status was read after the time `now`.
#[must_use]
pub fn is_settled(status: &Statx, now: SystemTime) -> bool {
    let ctime = Duration::new(status.stx_ctime.tv_sec.max(0) as u64, status.stx_ctime.tv_nsec);
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    // Some filesystems store only whole seconds.
    let tick = Duration::from_secs((ctime.subsec_nanos() == 0).into());
    now.abs_diff(ctime) > SETTLING_TIME + tick
}

/// Returns whether a directory is on tmpfs, where a write through a memory mapping never changes a file's ctime.
pub fn is_in_memory(directory: impl AsFd) -> rustix::io::Result<bool> {
    Ok(rustix::fs::fstatfs(directory)?.f_type == libc::TMPFS_MAGIC)
}

/// Makes the next write through a memory mapping change the file's ctime. The kernel notices such a write only if the
/// page is clean, so without this call, a later pass would miss the changes of a database that maps its files.
#[expect(unsafe_code, reason = "neither rustix nor nix has sync_file_range")]
pub fn start_writeback(file: &File) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: The call takes no pointers, and the descriptor is open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns `None` for the errors which mean that the path has been deleted, or now leads through something else.
pub fn unless_gone<T>(result: rustix::io::Result<T>) -> rustix::io::Result<Option<T>> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
        other => other.map(Some),
    }
}
