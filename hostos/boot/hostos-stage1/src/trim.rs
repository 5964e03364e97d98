//! Reports the unused blocks of a mounted filesystem to its disk, so that a disk image can release them.
#![allow(unsafe_code, reason = "FITRIM is an ioctl, which nix has no wrapper for")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// `_IOWR('X', 121, struct fstrim_range)` of the kernel's <linux/fs.h>.
const FITRIM: libc::Ioctl = 0xC018_5879;

/// Trims the filesystem that holds `path`, and returns the number of bytes discarded. Blocks that were freed by an
/// uncommitted transaction are left out.
pub fn trim(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    // Start, length, and the smallest extent.
    let mut range = [0, u64::MAX, 0];
    // SAFETY: the descriptor is open, and `range` has the layout of `struct fstrim_range` and outlives the call.
    if unsafe { libc::ioctl(file.as_raw_fd(), FITRIM, range.as_mut_ptr()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(range[1])
}
