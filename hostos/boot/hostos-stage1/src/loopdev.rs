//! Binds a file to a loop device, read-only.
#![allow(unsafe_code, reason = "loop devices are set up by ioctl, which nix has no wrapper for")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CHANGE_FD: libc::Ioctl = 0x4C06;
const LO_FLAGS_READ_ONLY: u32 = 1;
const LO_FLAGS_AUTOCLEAR: u32 = 4;

/// `struct loop_info64` of the kernel's <linux/loop.h>.
#[repr(C)]
struct LoopInfo {
    device: u64,
    inode: u64,
    rdevice: u64,
    offset: u64,
    sizelimit: u64,
    number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    flags: u32,
    file_name: [u8; 64],
    crypt_name: [u8; 64],
    encrypt_key: [u8; 32],
    init: [u64; 2],
}

/// `struct loop_config` of the kernel's <linux/loop.h>.
#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    info: LoopInfo,
    reserved: [u64; 8],
}

/// A loop device that goes away by itself once nothing holds it open or mounted.
#[derive(Debug)]
pub struct LoopDevice {
    /// The device's path, such as `/dev/loop0`.
    pub path: PathBuf,
    _open: File,
}

/// Binds `file` to the next free loop device, read-only.
pub fn attach_read_only(file: &Path) -> io::Result<LoopDevice> {
    attach_range(file, 0, 0)
}

/// Binds a range of a file or disk to the next free loop device. The range has `size` bytes and starts at `offset`. A
/// size of 0 extends the range to the end.
pub(crate) fn attach_range(file: &Path, offset: u64, size: u64) -> io::Result<LoopDevice> {
    let backing = File::open(file)?;
    let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
    // SAFETY: this ioctl takes no argument and returns a number.
    let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) };
    if number < 0 {
        return Err(io::Error::last_os_error());
    }
    let path = PathBuf::from(format!("/dev/loop{number}"));
    let device = File::open(&path)?;
    let mut config = config_for(&backing);
    config.info.offset = offset;
    config.info.sizelimit = size;
    // SAFETY: `config` is a whole `struct loop_config` that outlives the call.
    if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(LoopDevice { path, _open: device })
}

impl LoopDevice {
    /// Turns read-ahead off. Reading a program's page decompresses a whole block, and read-ahead would needlessly
    /// decompress the next block too.
    pub fn read_nothing_ahead(&self) -> io::Result<()> {
        read_nothing_ahead(&self.path)
    }
}

/// Turns read-ahead off for any disk; see [`LoopDevice::read_nothing_ahead`].
pub fn read_nothing_ahead(device: &Path) -> io::Result<()> {
    let name = device.file_name().unwrap_or_default();
    fs::write(Path::new("/sys/block").join(name).join("queue/read_ahead_kb"), "0")
}

/// Replaces the backing file of a read-only loop device that is in use. `file` must hold the same bytes.
pub fn change_backing(device: &Path, file: &File) -> io::Result<()> {
    let device = File::open(device)?;
    // SAFETY: the argument is the number of a descriptor that is open for the time of the call.
    if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CHANGE_FD, file.as_raw_fd()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn config_for(backing: &File) -> LoopConfig {
    // SAFETY: every field is an integer or an array of them, for which zero is a value.
    let mut config: LoopConfig = unsafe { std::mem::zeroed() };
    config.fd = u32::try_from(backing.as_raw_fd()).expect("an open descriptor is not negative");
    config.info.flags = LO_FLAGS_READ_ONLY | LO_FLAGS_AUTOCLEAR;
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_structures_have_the_kernels_size() {
        assert_eq!(std::mem::size_of::<LoopInfo>(), 232);
        assert_eq!(std::mem::size_of::<LoopConfig>(), 304);
    }
}
