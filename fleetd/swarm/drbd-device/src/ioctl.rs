//! The two requests to the kernel that growth needs.
#![allow(unsafe_code, reason = "rustix has no wrappers for these ioctls")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const LOOP_SET_CAPACITY: libc::Ioctl = 0x4C07;
const EXT4_IOC_RESIZE_FS: libc::Ioctl = 0x4008_6610;

/// Makes a loop device as large as its file.
pub(crate) fn update_capacity(device: &File) -> io::Result<()> {
    // SAFETY: this ioctl takes no argument.
    check(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY, 0) })
}

/// Grows the ext4 filesystem that contains `directory`.
pub(crate) fn grow_filesystem(directory: &File, blocks: u64) -> io::Result<()> {
    // SAFETY: the argument is one 64-bit number that outlives the call.
    check(unsafe { libc::ioctl(directory.as_raw_fd(), EXT4_IOC_RESIZE_FS, &raw const blocks) })
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
