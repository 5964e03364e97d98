//! Implements [`Medium`] for block devices and raw files, and updates the kernel's view of their partitions.
#![allow(unsafe_code, reason = "block devices are controlled by ioctl")]

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _};
use std::path::{Path, PathBuf};

use crate::{Extent, Medium, STATE_PARTITION};

const BLKRRPART: libc::Ioctl = 0x125f;
const BLKDISCARD: libc::Ioctl = 0x1277;
const BLKPG: libc::Ioctl = 0x1269;
const BLKPG_ADD_PARTITION: libc::c_int = 1;

/// `struct blkpg_ioctl_arg` of <linux/blkpg.h>.
#[repr(C)]
struct PartitionRequest {
    operation: libc::c_int,
    flags: libc::c_int,
    length: libc::c_int,
    partition: *const Partition,
}

/// `struct blkpg_partition`.
#[repr(C)]
struct Partition {
    start: u64,
    size: u64,
    number: libc::c_int,
    unused_names: [u8; 128],
}

/// An open block device or raw file.
#[derive(Debug)]
pub struct Device {
    file: File,
    size: u64,
    sector_size: u64,
}

impl Device {
    /// Opens a device or file for reading and writing.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::options().read(true).write(true).open(path)?;
        let mut sector_size: libc::c_uint = 512;
        if file.metadata()?.file_type().is_block_device() {
            // SAFETY: the kernel writes one int, which outlives the call.
            checked(unsafe { libc::ioctl(file.as_raw_fd(), libc::BLKSSZGET, &raw mut sector_size) })?;
        }
        Ok(Self { size: file.seek(SeekFrom::End(0))?, file, sector_size: sector_size.into() })
    }

    /// Makes the kernel read the partition table again. Fails while a partition is in use.
    pub fn reread_partitions(&self) -> io::Result<()> {
        // SAFETY: the request takes no argument.
        checked(unsafe { libc::ioctl(self.file.as_raw_fd(), BLKRRPART) })
    }

    /// Durably zeroes a range. Asks the disk to do so if it supports that, and otherwise writes every byte.
    pub(crate) fn zero(&mut self, range: Extent) -> io::Result<()> {
        let fd = self.file.as_raw_fd();
        let allocate = |mode| {
            let mode = mode | libc::FALLOC_FL_KEEP_SIZE;
            // SAFETY: the call takes no pointer.
            checked(unsafe { libc::fallocate(fd, mode, range.start.cast_signed(), range.size.cast_signed()) })
        };
        if allocate(libc::FALLOC_FL_PUNCH_HOLE).is_err() {
            let bounds = [range.start, range.size];
            // Flash memory may release its old cells after this. Other disks refuse it, which does no harm.
            // SAFETY: the kernel reads two numbers, which outlive the call.
            unsafe { libc::ioctl(fd, BLKDISCARD, bounds.as_ptr()) };
            allocate(libc::FALLOC_FL_ZERO_RANGE)?;
        }
        self.sync()
    }

    /// Makes the state partition known to the kernel while the disk has no valid partition table yet.
    pub fn expose_state_partition(&self) -> io::Result<()> {
        self.reread_partitions()?;
        let Extent { start, size } = Extent::of_state(self.size);
        let partition = Partition { start, size, number: STATE_PARTITION.into(), unused_names: [0; 128] };
        let request = PartitionRequest {
            operation: BLKPG_ADD_PARTITION,
            flags: 0,
            length: size_of::<Partition>() as libc::c_int,
            partition: &raw const partition,
        };
        // SAFETY: both structures have the kernel's layout and outlive the call, which only reads them.
        checked(unsafe { libc::ioctl(self.file.as_raw_fd(), BLKPG, &raw const request) })
    }
}

/// The device of a disk's state partition: `/dev/sda5`, `/dev/nvme0n1p5`.
#[must_use]
pub fn state_partition(disk: &Path) -> PathBuf {
    partition(disk, STATE_PARTITION)
}

/// The device of the partition with a disk's UEFI programs.
#[must_use]
pub fn boot_partition(disk: &Path) -> PathBuf {
    partition(disk, 2)
}

fn partition(disk: &Path, number: u8) -> PathBuf {
    let disk = disk.to_string_lossy();
    let separator = if disk.ends_with(|c: char| c.is_ascii_digit()) { "p" } else { "" };
    format!("{disk}{separator}{number}").into()
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

impl ext4_format::Device for Device {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }
}

impl Medium for Device {
    fn size(&self) -> u64 {
        self.size
    }

    fn sector_size(&self) -> u64 {
        self.sector_size
    }

    fn read_at(&self, length: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        // SAFETY: the call takes no pointer, and only drops clean pages from the cache.
        unsafe { libc::posix_fadvise(self.file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        Ok(())
    }
}
