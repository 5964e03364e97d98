//! Opens the entries of a tree that a container controls.
//!
//! Every path is relative to the root, which is the empty path. The kernel resolves it, and refuses symbolic links and
//! mount points on the way, so a concurrent rename cannot lead outside. Its limit on a path also bounds the depth.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::Progress;
use crate::error::{Context as _, CopyError, Result, printable};

const LONGEST_PATH: usize = 4095;
const LONGEST_NAME: usize = 255;

#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) root: OwnedFd,
    /// The directory that was used last, with its path. Most files are in the same directory as the one before.
    recent: Option<(Vec<u8>, OwnedFd)>,
}

impl Tree {
    pub(crate) fn open(root: &Path) -> rustix::io::Result<Self> {
        let root = rustix::fs::open(root, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { root, recent: None })
    }

    /// Opens a directory for reading.
    pub(crate) fn directory(&self, path: &[u8]) -> rustix::io::Result<OwnedFd> {
        open_below(&self.root, if path.is_empty() { b"." } else { path }, OFlags::DIRECTORY)
    }

    /// Returns the directory that contains an entry, and the entry's name.
    pub(crate) fn parent<'a>(&mut self, path: &'a [u8]) -> rustix::io::Result<(&OwnedFd, &'a [u8])> {
        let (parent, name) = match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&path[..slash], &path[slash + 1..]),
            None if path.is_empty() => (path, &b"."[..]),
            None => (&path[..0], path),
        };
        let recent = match self.recent.take() {
            Some(recent) if recent.0 == parent => recent,
            _ => (parent.to_vec(), self.directory(parent)?),
        };
        Ok((&self.recent.insert(recent).1, name))
    }

    /// Deletes an entry and everything below it, with one open directory at a time.
    pub(crate) fn remove(&mut self, path: &[u8], progress: &Progress) -> Result<()> {
        let mut pending = vec![path.to_vec()];
        while let Some(path) = pending.pop() {
            progress.check()?;
            let (parent, name) = self.parent(&path).writing(&path)?;
            let removed = match unlink(parent, name) {
                Err(Errno::ISDIR) => rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR),
                other => other,
            };
            if removed != Err(Errno::NOTEMPTY) {
                removed.writing(&path)?;
                continue;
            }
            let children = names(&self.directory(&path).writing(&path)?, &path)?;
            if children.is_empty() {
                return removed.writing(&path);
            }
            pending.push(path.clone());
            for (name, _) in children {
                pending.push(join(&path, &name)?);
            }
        }
        Ok(())
    }

    /// Closes the directory that was used last, in case that it has been replaced.
    pub(crate) fn forget_recent(&mut self) {
        self.recent = None;
    }
}

/// Opens a path below a directory. With `O_PATH`, its last name may be a symbolic link, which is opened itself.
pub fn open_below(directory: impl AsFd, path: &[u8], flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    rustix::fs::openat2(directory, path, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Opens the regular file behind an `O_PATH` descriptor. Opening it by name could open a device that has just replaced
/// the file.
pub fn reopen(handle: &OwnedFd, flags: OFlags) -> rustix::io::Result<File> {
    let flags = flags | OFlags::NOATIME | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(descriptor_path(handle), flags, Mode::empty())?.into())
}

/// Returns a path that leads to exactly the descriptor's inode, even if that is a symbolic link.
pub(crate) fn descriptor_path(handle: impl AsFd) -> String {
    format!("/proc/self/fd/{}", handle.as_fd().as_raw_fd())
}

/// Deletes an entry that is not a directory, if it exists.
pub(crate) fn unlink(parent: &OwnedFd, name: &[u8]) -> rustix::io::Result<()> {
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Err(Errno::NOENT) => Ok(()),
        other => other,
    }
}

/// Returns the sorted names in the directory at `path`. Their types may be unknown.
pub(crate) fn names(directory: &OwnedFd, path: &[u8]) -> Result<Vec<(Vec<u8>, FileType)>> {
    let mut budget = Budget::new();
    let mut names = Vec::new();
    for entry in Dir::new(directory.try_clone().reading(path)?).reading(path)? {
        let entry = entry.reading(path)?;
        let name = entry.file_name().to_bytes();
        if is_name(name) {
            budget.spend(name.len())?;
            names.push((name.to_vec(), entry.file_type()));
        }
    }
    names.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    // A name that is deleted and created while the directory is read can appear twice.
    names.dedup_by(|one, other| one.0 == other.0);
    Ok(names)
}

pub(crate) fn join(directory: &[u8], name: &[u8]) -> Result<Vec<u8>> {
    let path = if directory.is_empty() { name.to_vec() } else { [directory, b"/", name].concat() };
    if path.len() > LONGEST_PATH {
        return Err(CopyError::PathTooLong { start: printable(&path[..100]) });
    }
    Ok(path)
}

pub(crate) fn is_name(name: &[u8]) -> bool {
    let is_special = matches!(name, b"" | b"." | b"..");
    !is_special && name.len() <= LONGEST_NAME && !name.iter().any(|byte| matches!(byte, b'/' | 0))
}

pub(crate) fn is_path(path: &[u8]) -> bool {
    path.is_empty() || (path.len() <= LONGEST_PATH && path.split(|byte| *byte == b'/').all(is_name))
}

/// Limits a list of names to half of the machine's memory.
pub(crate) struct Budget(u64);

impl Budget {
    /// An upper estimate of the memory that a list needs for an entry, apart from the name.
    const ENTRY_BYTES: u64 = 160;

    pub(crate) fn new() -> Self {
        static MEMORY: std::sync::LazyLock<u64> = std::sync::LazyLock::new(|| {
            let system = rustix::system::sysinfo();
            system.totalram * u64::from(system.mem_unit)
        });
        Self(*MEMORY / 2)
    }

    pub(crate) fn spend(&mut self, name_bytes: usize) -> Result<()> {
        self.0 = self.0.checked_sub(Self::ENTRY_BYTES + name_bytes as u64).ok_or(CopyError::TooManyFiles)?;
        Ok(())
    }
}
