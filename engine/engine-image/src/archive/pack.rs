//! Packing a file tree into a tar stream, with the conventions Docker has for layers, exports and copies.
//!
//! Links are packed as links, never followed. The order of the entries and the contents of their headers depend only on
//! the tree.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};

use super::header::{Entry, Kind};
use super::writer::Writer;
use crate::dirfd;

/// The kind of tree that is packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PackMode {
    /// An overlay upper directory: whiteouts and opaque directories become `.wh.` entries.
    Layer,
    /// A plain tree.
    Tree,
}

/// How much metadata is packed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precision {
    /// Packs timestamps in whole seconds, and file capabilities, as Docker does.
    Usual,
    /// The usual metadata, plus nanosecond file times and all of [`dirfd::attributes`].
    Exact,
}

/// Packs the contents of an open directory recursively, with names relative to that directory.
pub fn pack<W: Write>(root: BorrowedFd<'_>, mode: PackMode, out: &mut Writer<W>) -> io::Result<()> {
    pack_announcing(root, mode, Precision::Usual, out, &mut |_| Ok(()))
}

/// Works like [`pack`], and runs a callback between the header and the content of each regular file.
pub(crate) fn pack_announcing<W: Write>(
    root: BorrowedFd<'_>,
    mode: PackMode,
    precision: Precision,
    out: &mut Writer<W>,
    announce: &mut dyn FnMut(&Entry) -> io::Result<()>,
) -> io::Result<()> {
    let mut packer = Packer { out, mode, precision, links: HashMap::new(), announce };
    packer.directory(root, b"")
}

/// Packs one directory entry recursively under a different name, for `docker cp` out of a container.
pub fn pack_entry<W: Write>(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    renamed: &OsStr,
    out: &mut Writer<W>,
) -> io::Result<()> {
    let mut packer = Packer {
        out,
        mode: PackMode::Tree,
        precision: Precision::Usual,
        links: HashMap::new(),
        announce: &mut |_| Ok(()),
    };
    packer.entry(parent, name, renamed.as_bytes())
}

/// Fails if the tree is too deep for [`pack_entry`]. This is checked in advance, because the error cannot be reported
/// once the stream has begun.
pub fn check_depth(parent: BorrowedFd<'_>, name: &OsStr, renamed: &OsStr) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    // Other errors are left to the packing.
    let Ok(directory) = rustix::fs::openat(parent, name, flags, Mode::empty()) else { return Ok(()) };
    check_path(renamed.as_bytes())?;
    let entries = rustix::fs::Dir::read_from(&directory).into_iter().flatten().map_while(Result::ok);
    let directories: Vec<_> = entries
        .filter(|entry| matches!(entry.file_type(), FileType::Directory | FileType::Unknown))
        .collect();
    for entry in directories {
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            check_depth(directory.as_fd(), name, OsStr::from_bytes(&join(renamed.as_bytes(), name)))?;
        }
    }
    Ok(())
}

fn check_path(directory: &[u8]) -> io::Result<()> {
    if directory.iter().filter(|byte| **byte == b'/').count() >= dirfd::MAX_DEPTH {
        return Err(dirfd::too_deep(directory));
    }
    Ok(())
}

struct Packer<'a, W> {
    out: &'a mut Writer<W>,
    mode: PackMode,
    precision: Precision,
    /// The first packed name of each hard-linked file, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
    announce: &'a mut dyn FnMut(&Entry) -> io::Result<()>,
}

impl<W: Write> Packer<'_, W> {
    fn directory(&mut self, directory: BorrowedFd<'_>, prefix: &[u8]) -> io::Result<()> {
        check_path(prefix)?;
        for name in dirfd::entries(directory)? {
            let path = join(prefix, &name);
            match self.entry(directory, &name, &path) {
                // A running container may delete what was just listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
        Ok(())
    }

    fn entry(&mut self, parent: BorrowedFd<'_>, name: &OsStr, path: &[u8]) -> io::Result<()> {
        let stat = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if self.mode == PackMode::Layer && dirfd::is_whiteout(&stat) {
            return self.whiteout(path);
        }
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => self.directory_entry(parent, name, path, &stat),
            FileType::RegularFile => self.file(parent, name, path, &stat),
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(parent, name, Vec::new())?;
                let mut entry = describe(path, Kind::Symlink, &stat);
                entry.link = target.into_bytes();
                self.out.entry(&entry)
            }
            FileType::CharacterDevice => self.special(path, Kind::CharDevice, &stat),
            FileType::BlockDevice => self.special(path, Kind::BlockDevice, &stat),
            FileType::Fifo => self.special(path, Kind::Fifo, &stat),
            // Sockets mean nothing outside their process.
            _ => Ok(()),
        }
    }

    fn directory_entry(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        path: &[u8],
        stat: &Stat,
    ) -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
        let mut entry = describe(&join(path, OsStr::new("")), Kind::Folder, stat);
        entry.xattrs = self.attributes(directory.as_fd())?;
        self.out.entry(&entry)?;
        if self.mode == PackMode::Layer && is_opaque(directory.as_fd()) {
            self.out.entry(&Entry::new([path, b"/.wh..wh..opq"].concat(), Kind::File, 0o600))?;
        }
        self.directory(directory.as_fd(), path)
    }

    fn file(&mut self, parent: BorrowedFd<'_>, name: &OsStr, path: &[u8], stat: &Stat) -> io::Result<()> {
        if stat.st_nlink > 1
            && let Some(first) = self.links.get(&(stat.st_dev, stat.st_ino))
        {
            let mut entry = describe(path, Kind::HardLink, stat);
            entry.link.clone_from(first);
            return self.out.entry(&entry);
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::openat(parent, name, flags, Mode::empty())?;
        let stat = rustix::fs::fstat(&file)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Ok(());
        }
        let mut entry = describe(path, Kind::File, &stat);
        entry.size = u64::try_from(stat.st_size).unwrap_or(0);
        entry.xattrs = self.attributes(file.as_fd())?;
        if self.precision == Precision::Exact {
            entry.mtime_nanos = stat.st_mtime_nsec as u32;
        }
        if stat.st_nlink > 1 {
            self.links.insert((stat.st_dev, stat.st_ino), path.to_vec());
        }
        self.out.entry(&entry)?;
        (self.announce)(&entry)?;
        self.out.content(&mut File::from(file))
    }

    fn attributes(&self, file: BorrowedFd<'_>) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        match self.precision {
            Precision::Usual => Ok(capability(file)),
            Precision::Exact => dirfd::attributes(file),
        }
    }

    fn special(&mut self, path: &[u8], kind: Kind, stat: &Stat) -> io::Result<()> {
        let mut entry = describe(path, kind, stat);
        entry.device = (rustix::fs::major(stat.st_rdev), rustix::fs::minor(stat.st_rdev));
        self.out.entry(&entry)
    }

    fn whiteout(&mut self, path: &[u8]) -> io::Result<()> {
        let at = path.iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1);
        let (directory, name) = path.split_at(at);
        self.out.entry(&Entry::new([directory, b".wh.", name].concat(), Kind::File, 0))
    }
}

fn describe(path: &[u8], kind: Kind, stat: &Stat) -> Entry {
    let mut entry = Entry::new(path, kind, stat.st_mode & 0o7777);
    entry.uid = stat.st_uid;
    entry.gid = stat.st_gid;
    // Like Docker, store only whole seconds.
    entry.mtime = stat.st_mtime;
    entry
}

/// Reads `security.capability`, the only extended attribute that images carry. Returns a list with its name and value,
/// or an empty list if the attribute cannot be read.
fn capability(file: BorrowedFd<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    const NAME: &str = "security.capability";
    let mut value = [0; 64];
    match rustix::fs::fgetxattr(file, NAME, &mut value) {
        Ok(length) => vec![(NAME.into(), value[..length].to_vec())],
        Err(_) => Vec::new(),
    }
}

fn is_opaque(directory: BorrowedFd<'_>) -> bool {
    let mut value = [0; 4];
    rustix::fs::fgetxattr(directory, "trusted.overlay.opaque", &mut value)
        .is_ok_and(|length| &value[..length] == b"y")
}

fn join(prefix: &[u8], name: &OsStr) -> Vec<u8> {
    let slash: &[u8] = if prefix.is_empty() || prefix.ends_with(b"/") { b"" } else { b"/" };
    [prefix, slash, name.as_bytes()].concat()
}
