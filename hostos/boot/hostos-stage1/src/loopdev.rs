//! Binds files to loop devices, for the root and for `losetup`.
#![allow(unsafe_code, reason = "loop devices are set up by ioctl, which nix has no wrapper for")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CHANGE_FD: libc::Ioctl = 0x4C06;
const LOOP_CLR_FD: libc::Ioctl = 0x4C01;
const LO_FLAGS_READ_ONLY: u32 = 1;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_PARTSCAN: u32 = 8;
const LO_FLAGS_DIRECT_IO: u32 = 16;
/// How often to try, if other processes keep taking the free device first.
const ATTEMPTS: usize = 64;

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
    let mut config = config_for(&backing, LO_FLAGS_READ_ONLY | LO_FLAGS_AUTOCLEAR);
    config.info.offset = offset;
    config.info.sizelimit = size;
    configure_free(&config)
}

/// Binds `file` to the next free loop device until [`detach`] is called, and returns the device.
pub fn attach(file: &Path, is_read_only: bool, has_partitions: bool) -> io::Result<PathBuf> {
    let (backing, is_read_only) = match OpenOptions::new().read(true).write(!is_read_only).open(file) {
        // A disk that cannot be written can still be a read-only volume.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EROFS | libc::EACCES)) => {
            (File::open(file)?, true)
        }
        opened => (opened?, is_read_only),
    };
    let flags =
        (u32::from(is_read_only) * LO_FLAGS_READ_ONLY) | (u32::from(has_partitions) * LO_FLAGS_PARTSCAN);
    Ok(configure_free(&config_for(&backing, flags))?.path)
}

/// Binds `file` to the next free loop device until [`detach`] is called. Writes bypass the page cache, so each one
/// reports the disk's error itself.
pub fn attach_direct(file: &Path) -> io::Result<PathBuf> {
    let backing = OpenOptions::new().read(true).write(true).open(file)?;
    Ok(configure_free(&config_for(&backing, LO_FLAGS_DIRECT_IO))?.path)
}

/// Releases a loop device's file. If the device is in use, the kernel does so once the device is closed.
pub fn detach(device: &Path) -> io::Result<()> {
    let device = File::open(device)?;
    // SAFETY: this ioctl takes no argument.
    if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CLR_FD, 0) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Returns the first free loop device, which the kernel creates if there is none.
pub fn first_free() -> io::Result<PathBuf> {
    let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
    // SAFETY: this ioctl takes no argument and returns a number.
    let number = unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) };
    if number < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(PathBuf::from(format!("/dev/loop{number}")))
}

fn configure_free(config: &LoopConfig) -> io::Result<LoopDevice> {
    for _ in 0..ATTEMPTS {
        let path = first_free()?;
        let device =
            OpenOptions::new().read(true).write(config.info.flags & LO_FLAGS_READ_ONLY == 0).open(&path)?;
        // SAFETY: `config` is a whole `struct loop_config` that outlives the call.
        if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, std::ptr::from_ref(config)) } == 0 {
            return Ok(LoopDevice { path, _open: device });
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::ResourceBusy {
            return Err(error);
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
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

fn config_for(backing: &File, flags: u32) -> LoopConfig {
    // SAFETY: every field is an integer or an array of them, for which zero is a value.
    let mut config: LoopConfig = unsafe { std::mem::zeroed() };
    config.fd = u32::try_from(backing.as_raw_fd()).expect("an open descriptor is not negative");
    config.info.flags = flags;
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
