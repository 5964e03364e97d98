//! A file of the workstation, held by a descriptor. Every call on it goes through that descriptor, so no symbolic link is
//! followed and nothing can be swapped between a check and its use.

use std::ffi::OsStr;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags, StatxTimestamp, chmod, open, openat, statx};
use rustix::io::{Errno, Result};

use crate::export::Export;

/// A timestamp as seconds and nanoseconds.
pub(crate) type Time = (i64, u32);

/// A file's unique identity, which also distinguishes it from a later file that reuses its inode number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Identity {
    pub(crate) device: (u32, u32),
    pub(crate) inode: u64,
    pub(crate) born: Time,
    kind: u32,
}

/// The attributes that change when a file's content changes.
pub(crate) type Version = (Time, Time, u64);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stat {
    pub(crate) identity: Identity,
    /// The inode number on the machine.
    pub(crate) serial: u64,
    pub(crate) size: u64,
    pub(crate) blocks: u64,
    pub(crate) accessed: Time,
    pub(crate) modified: Time,
    pub(crate) changed: Time,
    pub(crate) mode: u32,
    pub(crate) links: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Whether a container created the file or set its owner.
    pub(crate) has_recorded_owner: bool,
}

impl Stat {
    pub(crate) fn of(file: impl AsFd) -> Result<Self> {
        let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS | StatxFlags::BTIME)?;
        let time = |time: StatxTimestamp| (time.tv_sec, time.tv_nsec);
        let mode = u32::from(stat.stx_mode);
        let device = (stat.stx_dev_major, stat.stx_dev_minor);
        Ok(Self {
            identity: Identity { device, inode: stat.stx_ino, born: time(stat.stx_btime), kind: mode >> 12 },
            serial: stat.stx_ino,
            size: stat.stx_size,
            blocks: stat.stx_blocks,
            accessed: time(stat.stx_atime),
            modified: time(stat.stx_mtime),
            changed: time(stat.stx_ctime),
            mode,
            links: stat.stx_nlink,
            uid: stat.stx_uid,
            gid: stat.stx_gid,
            has_recorded_owner: false,
        })
    }

    /// Makes up attributes for a file that exists only on the machine.
    pub(crate) fn invented(node: u64, kind: FileType) -> Self {
        Self { serial: node | 1 << 63, mode: kind.as_raw_mode() | 0o700, links: 1, ..Self::default() }
    }

    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(crate) fn is_dir(&self) -> bool {
        self.kind() == FileType::Directory
    }

    pub(crate) fn is_file(&self) -> bool {
        self.kind() == FileType::RegularFile
    }

    pub(crate) fn version(&self) -> Version {
        (self.changed, self.modified, self.size)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) fd: Arc<OwnedFd>,
    pub(crate) stat: Stat,
    pub(crate) export: Arc<Export>,
    /// The file's path on the workstation, or empty if the file was not found under a name that the machine knows.
    pub(crate) path: PathBuf,
    pub(crate) parent: Option<Arc<OwnedFd>>,
}

impl Object {
    pub(crate) fn new(fd: Arc<OwnedFd>, export: &Arc<Export>, path: PathBuf) -> Result<Self> {
        Ok(Self { stat: Stat::of(&fd)?, fd, export: Arc::clone(export), path, parent: None })
    }

    /// Returns the path of an entry of this directory. Fails if that path is hidden.
    pub(crate) fn path_of(&self, name: &OsStr) -> Result<PathBuf> {
        let path = self.path.join(name);
        if self.export.hides_path(&path) { Err(Errno::ACCESS) } else { Ok(path) }
    }

    /// An entry of this directory.
    pub(crate) fn child(&self, name: &OsStr) -> Result<Self> {
        let path = self.path_of(name)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = overriding(&[self], || openat(&self.fd, name, flags, Mode::empty()))?;
        let child = Self::new(Arc::new(fd), &self.export, path)?;
        if self.export.hides(child.stat.identity) {
            return Err(Errno::ACCESS);
        }
        Ok(Self { parent: Some(Arc::clone(&self.fd)), ..child })
    }

    pub(crate) fn is_named(&self) -> bool {
        !self.path.as_os_str().is_empty()
    }

    pub(crate) fn writable(self) -> Result<Self> {
        if self.export.is_read_only { Err(Errno::ROFS) } else { Ok(self) }
    }

    pub(crate) fn refresh(&mut self) -> Result<()> {
        self.stat = Stat::of(&self.fd)?;
        Ok(())
    }

    /// Returns a path to the descriptor, for system calls that do not take an `O_PATH` descriptor.
    pub(crate) fn link(&self) -> String {
        link(&self.fd)
    }

    /// Opens a regular file or a directory. Other kinds are refused: a pipe would block, and the machine must not use
    /// devices.
    pub(crate) fn open(&self, flags: OFlags) -> Result<OwnedFd> {
        if !self.stat.is_file() && !self.stat.is_dir() {
            return Err(Errno::STALE);
        }
        // Clear the setuid and setgid bits. The kernel keeps them when root writes, and the server may run as root.
        if flags.intersects(OFlags::WRONLY | OFlags::RDWR | OFlags::TRUNC) && self.stat.mode & 0o6000 != 0 {
            self.chmod(self.stat.mode & 0o1777)?;
        }
        overriding(&[self], || open(self.link(), flags | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()))
    }

    pub(crate) fn chmod(&self, mode: u32) -> Result<()> {
        if self.stat.kind() == FileType::Symlink {
            return Err(Errno::OPNOTSUPP);
        }
        chmod(self.link(), Mode::from_raw_mode(mode & 0o7777))
    }
}

pub(crate) fn link(fd: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

/// Runs `call` with root-like access, whatever the modes of `objects` are. The machine's kernel has already checked the
/// caller's rights. The server has only the owner's rights, so if access is denied, it widens the modes for the
/// duration of a second attempt.
pub(crate) fn overriding<T>(objects: &[&Object], mut call: impl FnMut() -> Result<T>) -> Result<T> {
    match call() {
        Err(Errno::ACCESS) => {}
        result => return result,
    }
    let widen = |object: &&Object| {
        let mode = Stat::of(&object.fd).ok()?.mode;
        let wide = mode | if object.stat.is_dir() { 0o700 } else { 0o600 };
        (!object.export.is_read_only && wide != mode && object.chmod(wide).is_ok()).then_some(mode)
    };
    let modes: Vec<_> = objects.iter().map(widen).collect();
    let result = call();
    for (object, mode) in objects.iter().zip(modes) {
        if let Some(mode) = mode {
            // A failure to restore the mode must not hide the result of the call, which has already run.
            let _ = object.chmod(mode);
        }
    }
    result
}
