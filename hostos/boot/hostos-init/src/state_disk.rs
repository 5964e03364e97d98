//! Finds the disk that keeps a machine's state, makes its filesystem the first time, and grows it to
//! the size of the disk.
//!
//! A disk is used as the state disk if it has the expected ext4 label, or if it is blank and has the expected serial
//! number. No other disk is ever written to. A machine that booted from its own disk uses that disk's last partition.
//! Any other kind of boot ignores boot disks, so that they can be reinstalled. The installer uses no disk.
#![allow(unsafe_code, reason = "a mounted filesystem is grown by ioctl, which nix has no wrapper for")]

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ext4_format::{BLOCK_SIZE, FormatError, Options};
use hostos_api::STATE_DISK;
use hostos_api::state_format::{self, UNFORMATTED as MARK};
use hostos_stage1::mounts::{MountError, mount_at};
use hostos_stage1::own_disk::{OwnDiskError, disks};
use nix::mount::MsFlags;

use crate::bad_disk::check::mount_checked;
use crate::own_disk;
use crate::report::Reporter;

/// The number of bytes at each end of a disk that are examined to decide whether it is blank.
const BLANK: usize = 128 * 1024;

/// `_IOW('f', 16, __u64)` of the kernel's <linux/ext4.h>.
const EXT4_IOC_RESIZE_FS: libc::Ioctl = 0x4008_6610;

/// Why an existing state disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("cannot read the disk {}", device.display())]
    Read { device: PathBuf, source: io::Error },
    #[error("the state disk {} holds something that rmachine did not put there", device.display())]
    Foreign { device: PathBuf },
    #[error("cannot make a filesystem on the state disk {}", device.display())]
    Format { device: PathBuf, source: FormatError },
    #[error("cannot write to the state disk {}", device.display())]
    Write { device: PathBuf, source: io::Error },
    #[error(
        "the state disk {} has format {found}, and this release reads formats up to {}",
        device.display(),
        state_format::CURRENT
    )]
    Newer { device: PathBuf, found: u32 },
    #[error(transparent)]
    Own(#[from] OwnDiskError),
    #[error(transparent)]
    Mount(#[from] MountError),
}

/// A state disk that is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateDisk {
    pub(crate) device: PathBuf,
    /// The disk's size in bytes.
    pub(crate) size: u64,
    /// Whether this boot created the disk's filesystem.
    pub(crate) fresh: bool,
    /// Whether this boot found filesystem errors on the disk.
    pub(crate) had_errors: bool,
}

/// Mounts the state disk on `at`. Returns `None` if the machine has no state disk.
pub(crate) fn mount(at: &Path, reporter: &Reporter) -> Result<Option<StateDisk>, DiskError> {
    let found = match own_disk::boot() {
        Some(boot) => Some(use_or_make(own_disk::prepare(&boot)?)?),
        None if crate::installer::is_running() => None,
        None => find_or_make(Path::new("/sys/class/block"))?,
    };
    let Some((device, fresh)) = found else { return Ok(None) };
    check_format(&device)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
    // Unused blocks need not be written with zeros: on a disk image that would take space.
    let data = Some("noinit_itable,errors=remount-ro");
    let had_errors =
        mount_checked(&device, at, reporter, || mount_at(Some(&device), at, Some("ext4"), flags, data))?;
    let size = size_of(&device).unwrap_or(0);
    if !fresh && let Err(error) = grow(&device, at, size) {
        tracing::warn!(device = %device.display(), %error, "state disk not grown");
    }
    Ok(Some(StateDisk { device, size, fresh, had_errors }))
}

/// Rejects a disk in the format of a newer release before anything is written to it. Writes the format version to a
/// disk that has none yet.
fn check_format(device: &Path) -> Result<(), DiskError> {
    let read = |source| DiskError::Read { device: device.to_owned(), source };
    let disk = OpenOptions::new().read(true).write(true).open(device).map_err(read)?;
    let mut sector = [0; 512];
    disk.read_exact_at(&mut sector, state_format::OFFSET).map_err(read)?;
    match state_format::parse(&sector) {
        Some(found) if found > state_format::CURRENT => {
            Err(DiskError::Newer { device: device.to_owned(), found })
        }
        Some(_) => Ok(()),
        None => disk
            .write_all_at(&state_format::stamp(1), state_format::OFFSET)
            .map_err(|source| DiskError::Write { device: device.to_owned(), source }),
    }
}

fn use_or_make(device: PathBuf) -> Result<(PathBuf, bool), DiskError> {
    let fresh = label(&device).as_deref() != Some(STATE_DISK);
    if fresh {
        make(&device)?;
    }
    Ok((device, fresh))
}

fn find_or_make(class: &Path) -> Result<Option<(PathBuf, bool)>, DiskError> {
    let names = disks(class);
    let device = |name: &String| Path::new("/dev").join(name);
    let mut labelled = names.iter().map(device).filter(|path| label(path).as_deref() == Some(STATE_DISK));
    if let Some(path) = labelled.find(|path| !own_disk::is_on_a_boot_disk(path)) {
        return Ok(Some((path, false)));
    }
    let ours = names.iter().find(|name| {
        fs::read_to_string(class.join(name).join("serial")).is_ok_and(|serial| serial.trim() == STATE_DISK)
    });
    ours.map(device).map(use_or_make).transpose()
}

/// The superblock of an ext4 filesystem.
fn superblock(device: &Path) -> Option<[u8; 1024]> {
    let mut superblock = [0; 1024];
    File::open(device).ok()?.read_exact_at(&mut superblock, ext4_format::SUPERBLOCK).ok()?;
    (superblock[0x38..0x3A] == [0x53, 0xEF]).then_some(superblock)
}

fn label(device: &Path) -> Option<String> {
    let label = superblock(device)?[0x78..0x88].split(|byte| *byte == 0).next()?.to_vec();
    String::from_utf8(label).ok()
}

/// Returns the filesystem's number of blocks, including metadata blocks.
fn blocks(device: &Path) -> Option<u64> {
    let superblock = superblock(device)?;
    Some(u64::from(u32::from_le_bytes(superblock[4..8].try_into().ok()?)))
}

fn make(device: &Path) -> Result<(), DiskError> {
    let read = |source| DiskError::Read { device: device.to_owned(), source };
    let write = |source| DiskError::Write { device: device.to_owned(), source };
    let mut disk = OpenOptions::new().read(true).write(true).open(device).map_err(read)?;
    let size = size_of(device).map_err(read)?;
    if !marked(&disk).map_err(read)? && !blank(&disk, size).map_err(read)? {
        return Err(DiskError::Foreign { device: device.to_owned() });
    }
    disk.write_all_at(MARK, 0).and_then(|()| disk.sync_all()).map_err(write)?;
    let options =
        Options { label: STATE_DISK.to_owned(), uuid: random_uuid().map_err(read)?, time: seconds() };
    ext4_format::format(&mut disk, size, &options)
        .map_err(|source| DiskError::Format { device: device.to_owned(), source })?;
    disk.sync_all().map_err(write)?;
    disk.write_all_at(&[0; MARK.len()], 0).and_then(|()| disk.sync_all()).map_err(write)
}

fn marked(disk: &File) -> io::Result<bool> {
    let mut start = [0; MARK.len()];
    disk.read_exact_at(&mut start, 0)?;
    Ok(start == MARK)
}

fn blank(disk: &File, size: u64) -> io::Result<bool> {
    let mut bytes = vec![0; BLANK];
    for offset in [0, size.saturating_sub(BLANK as u64)] {
        let count = disk.read_at(&mut bytes, offset)?;
        if bytes[..count].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn size_of(device: &Path) -> io::Result<u64> {
    use std::io::{Seek, SeekFrom};
    File::open(device)?.seek(SeekFrom::End(0))
}

fn random_uuid() -> io::Result<[u8; 16]> {
    let mut uuid = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut uuid)?;
    uuid[6] = uuid[6] & 0x0F | 0x40;
    uuid[8] = uuid[8] & 0x3F | 0x80;
    Ok(uuid)
}

fn seconds() -> u32 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |since| u32::try_from(since.as_secs()).unwrap_or(u32::MAX))
}

/// Grows the filesystem mounted on `at` to fill `device`, which has `size` bytes.
fn grow(device: &Path, at: &Path, size: u64) -> io::Result<()> {
    let wanted = size / BLOCK_SIZE;
    // Growing by less than two block groups is not worth the effort, and a partial group may be left unused anyway.
    if blocks(device).is_none_or(|now| wanted < now + 2 * 32768) {
        return Ok(());
    }
    let root = File::open(at)?;
    // SAFETY: the argument is one 64-bit number that outlives the call.
    if unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_RESIZE_FS, &raw const wanted) } < 0 {
        return Err(io::Error::last_os_error());
    }
    tracing::info!(blocks = wanted, "state disk grown");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 64 * 1024 * 1024;

    fn disk(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("hostos-init-{name}-{}", std::process::id()));
        File::create(&path).unwrap().set_len(SIZE).unwrap();
        path
    }

    #[test]
    fn a_disk_of_a_newer_release_is_refused_untouched() {
        let disk = tempfile::NamedTempFile::new().unwrap();
        disk.as_file().set_len(4096).unwrap();
        check_format(disk.path()).unwrap();
        assert_eq!(state_format::parse(&fs::read(&disk).unwrap()[512..]), Some(1));
        check_format(disk.path()).unwrap();

        disk.as_file().write_all_at(&state_format::stamp(12), state_format::OFFSET).unwrap();
        let before = fs::read(&disk).unwrap();
        assert!(matches!(check_format(disk.path()), Err(DiskError::Newer { found: 12, .. })));
        assert_eq!(fs::read(&disk).unwrap(), before);
    }

    #[test]
    fn a_blank_disk_is_made_ours_and_found_again() {
        let path = disk("blank");
        assert_eq!(label(&path), None);
        make(&path).unwrap();
        assert_eq!(label(&path).as_deref(), Some(STATE_DISK));
        assert_eq!(blocks(&path), Some(SIZE / BLOCK_SIZE));
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_power_cut_while_it_is_made_is_made_good() {
        let path = disk("cut");
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(MARK, 0).unwrap();
        file.write_all_at(&[1; 4096], 8192).unwrap();
        make(&path).unwrap();
        assert_eq!(label(&path).as_deref(), Some(STATE_DISK));
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn what_is_not_blank_is_left_alone() {
        let path = disk("foreign");
        OpenOptions::new().write(true).open(&path).unwrap().write_all_at(b"data", SIZE - 4).unwrap();
        assert!(matches!(make(&path), Err(DiskError::Foreign { .. })));
        let mut bytes = Vec::new();
        File::open(&path).unwrap().read_to_end(&mut bytes).unwrap();
        assert!(bytes[..BLANK].iter().all(|byte| *byte == 0));
        fs::remove_file(path).unwrap();
    }
}
