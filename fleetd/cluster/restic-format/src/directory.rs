//! Names the entries of an open directory by short paths, so that a tree may be deeper than `PATH_MAX` allows.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

/// The deepest nesting of directories. Each level needs a file descriptor, and room on the stack.
pub(crate) const MAX_DEPTH: usize = 512;

pub(crate) struct Directory {
    descriptor: OwnedFd,
}

impl Directory {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(Self { descriptor: rustix::fs::open(path, flags, Mode::empty())? })
    }

    /// Returns a path of the entry, which is valid while this directory is open.
    pub(crate) fn entry(&self, name: &OsStr) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.descriptor.as_raw_fd())).join(name)
    }
}
