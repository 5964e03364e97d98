//! The files below the served directory, reached by the numbers that the machine's kernel has for them. No path leads
//! out of the directory: the machine follows symbolic links itself, and here none is followed.

use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, Stat, fstat, open, openat, openat2, statat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::nodes::Nodes;
use crate::owner::Owner;
use crate::wire::Attributes;

/// Bytes of a path that are given to the kernel at once; it takes 4096.
const MAX_PATH: usize = 3500;

/// The served directory.
#[derive(Debug)]
pub(crate) struct Tree {
    root: OwnedFd,
    pub(crate) nodes: Nodes,
    /// Directories that the machine must not enter, as device and inode.
    hidden: Vec<(u64, u64)>,
    /// The same by path: one may be made, or made anew, while the machine runs.
    hidden_paths: Vec<PathBuf>,
    own_uid: u32,
}

/// A name in a directory that is open.
pub(crate) struct DirEntry {
    pub(crate) dir: OwnedFd,
    pub(crate) name: OsString,
}

impl DirEntry {
    pub(crate) fn stat(&self) -> Result<Stat, Errno> {
        statat(&self.dir, &self.name, AtFlags::SYMLINK_NOFOLLOW)
    }
}

impl Tree {
    /// Opens a directory. Those in `hidden` cannot be entered through it.
    pub(crate) fn open(root: &Path, hidden: &[PathBuf]) -> Result<Self, Errno> {
        let root = open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let hidden_paths = hidden.to_vec();
        let hidden = hidden.iter().filter_map(|path| statat(CWD, path, AtFlags::empty()).ok());
        let hidden = hidden.map(|stat| (stat.st_dev, stat.st_ino)).collect();
        Ok(Self { root, nodes: Nodes::new(), hidden, hidden_paths, own_uid: geteuid().as_raw() })
    }

    pub(crate) fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// A directory, not open for reading.
    pub(crate) fn dir(&self, id: u64) -> Result<OwnedFd, Errno> {
        let beneath = |dir: BorrowedFd<'_>, path: Vec<u8>| {
            openat2(
                dir,
                OsString::from_vec(path),
                OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
                Mode::empty(),
                ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS,
            )
            .map_err(|error| match error {
                // It was replaced by something else on the workstation.
                Errno::LOOP | Errno::NOTDIR => Errno::NOENT,
                error => error,
            })
        };
        let mut path = b".".to_vec();
        let mut dir: Option<OwnedFd> = None;
        for name in self.nodes.path(id)? {
            if path.len() + name.len() > MAX_PATH {
                let from = dir.as_ref().unwrap_or(&self.root).as_fd();
                dir = Some(beneath(from, std::mem::replace(&mut path, b".".to_vec()))?);
            }
            path.push(b'/');
            path.extend_from_slice(name.as_bytes());
        }
        beneath(dir.as_ref().unwrap_or(&self.root).as_fd(), path)
    }

    /// Where a file is.
    pub(crate) fn place(&self, id: u64) -> Result<DirEntry, Errno> {
        let (parent, name) = self.nodes.name(id)?;
        Ok(DirEntry { dir: self.dir(parent)?, name: name.to_owned() })
    }

    /// A name in a directory that the machine names.
    pub(crate) fn child(&self, parent: u64, name: &OsStr) -> Result<DirEntry, Errno> {
        let entry = DirEntry { dir: self.dir(parent)?, name: name.to_owned() };
        if self.has_hidden_name(&entry) { Err(Errno::ACCESS) } else { Ok(entry) }
    }

    fn has_hidden_name(&self, entry: &DirEntry) -> bool {
        let id = |stat: Stat| (stat.st_dev, stat.st_ino);
        let same_name = self.hidden_paths.iter().filter(|path| path.file_name() == Some(&entry.name));
        same_name
            .filter_map(|path| path.parent())
            .any(|parent| rustix::fs::stat(parent).map(id) == fstat(&entry.dir).map(id))
    }

    /// What the machine is shown of a file.
    pub(crate) fn attributes(&self, place: &DirEntry, stat: Stat) -> Attributes {
        let owner = || match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile | FileType::Directory => Owner::read(place.dir.as_fd(), &place.name),
            _ => None,
        };
        Attributes { stat, owner: self.default_owner(&stat, owner()) }
    }

    fn default_owner(&self, stat: &Stat, recorded: Option<Owner>) -> Owner {
        let default = if stat.st_uid == self.own_uid { Owner::ROOT } else { Owner::NOBODY };
        recorded.unwrap_or(default)
    }

    /// The same of a file that is open and has no name any more.
    pub(crate) fn attributes_of_open(&self, file: BorrowedFd<'_>) -> Result<Attributes, Errno> {
        let stat = fstat(file)?;
        Ok(Attributes { stat, owner: self.default_owner(&stat, None) })
    }

    /// Registers a file for the machine's kernel; returns its number and attributes.
    pub(crate) fn enter(&mut self, parent: u64, place: &DirEntry) -> Result<(u64, Attributes), Errno> {
        let stat = place.stat()?;
        if self.is_hidden(&stat) || self.has_hidden_name(place) {
            return Err(Errno::ACCESS);
        }
        let attributes = self.attributes(place, stat);
        let id = self.nodes.look_up(parent, &place.name, FileType::from_raw_mode(stat.st_mode), stat.st_ino);
        self.reported(id, &attributes);
        Ok((id, attributes))
    }

    pub(crate) fn is_hidden(&self, stat: &Stat) -> bool {
        self.hidden.contains(&(stat.st_dev, stat.st_ino))
    }

    /// Whether the directory itself may be changed or moved.
    pub(crate) fn guard(&self, place: &DirEntry) -> Result<(), Errno> {
        if !self.hidden.is_empty() && place.stat().is_ok_and(|stat| self.is_hidden(&stat)) {
            return Err(Errno::ACCESS);
        }
        Ok(())
    }

    /// Remembers what the kernel knows now.
    pub(crate) fn reported(&mut self, id: u64, attributes: &Attributes) {
        if let Some(node) = self.nodes.get_mut(id) {
            node.reported = Some(version(&attributes.stat));
        }
    }

    /// Whether what the kernel has of a file's contents is still right.
    pub(crate) fn is_as_reported(&mut self, id: u64, stat: &Stat) -> bool {
        self.nodes.get_mut(id).is_some_and(|node| node.reported == Some(version(stat)))
    }

    /// Opens a regular file.
    pub(crate) fn open_file(&self, id: u64, flags: OFlags) -> Result<OwnedFd, Errno> {
        let place = self.place(id)?;
        // A pipe that took the file's place would have us wait for its other end.
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        openat(&place.dir, &place.name, flags, Mode::empty())
    }
}

/// What changes when a file's contents do.
fn version(stat: &Stat) -> (i64, i64, i64) {
    (stat.st_mtime, i64::try_from(stat.st_mtime_nsec).unwrap_or_default(), stat.st_size)
}
