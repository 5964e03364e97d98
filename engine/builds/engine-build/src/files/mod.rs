//! Selects, hashes and copies the files that build steps read.
//!
//! All functions here block. They work below a root descriptor, which symbolic links cannot escape.

mod checksum;
mod copier;
mod select;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

pub use checksum::Checksums;
pub(crate) use copier::Copier;
use engine_image::archive::{self, NoWatch, Reader};
use engine_image::{LayerHold, Store, dirfd};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
pub(crate) use select::Selected;

/// The maximum number of symbolic links followed in one path, as in the kernel.
const LINKS: usize = 40;
/// The maximum nesting depth of directories. The classic builder has a higher limit, and accepts any depth that a layer
/// can hold.
const DEEPEST: usize = 256;
const DEEPEST_CLASSIC: usize = 512;

/// Resolves all symbolic links in a path, and returns it relative to the root. Components that do not exist are kept as
/// written.
pub(crate) fn resolve(root: BorrowedFd<'_>, path: &Path) -> io::Result<PathBuf> {
    let parts = |path: &Path| path.iter().rev().map(OsStr::to_owned).collect::<Vec<_>>();
    let mut ahead = parts(path);
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        match name.as_bytes() {
            b"/" => resolved.clear(),
            b"." => {}
            b".." => drop(resolved.pop()),
            _ => {
                let parent = dirfd::open_directory_in(root, &resolved);
                match parent.ok().and_then(|parent| rustix::fs::readlinkat(parent, &name, Vec::new()).ok()) {
                    Some(_) if links == LINKS => return Err(rustix::io::Errno::LOOP.into()),
                    Some(link) => {
                        links += 1;
                        ahead.extend(parts(Path::new(OsStr::from_bytes(link.as_bytes()))));
                    }
                    None => resolved.push(name),
                }
            }
        }
    }
    Ok(resolved)
}

/// Opens a tar archive, which may be compressed, for `ADD` to unpack. Returns `None` for any other file.
pub(crate) fn open_archive(
    open: impl Fn() -> io::Result<File>,
) -> io::Result<Option<Reader<Box<dyn BufRead + Send>>>> {
    let entries = || {
        let (_, tar) = archive::decompress(BufReader::with_capacity(256 << 10, open()?))?;
        Ok::<_, io::Error>(Reader::new(tar, NoWatch))
    };
    let is_archive = entries().is_ok_and(|mut tar| matches!(tar.next_entry(), Ok(Some(_))));
    is_archive.then(entries).transpose()
}

/// An entry of an open directory. If the entry is a symbolic link, this describes the link itself.
struct Entry<'a> {
    parent: BorrowedFd<'a>,
    name: &'a OsStr,
    stat: Stat,
}

impl<'a> Entry<'a> {
    fn of(parent: BorrowedFd<'a>, name: &'a OsStr) -> io::Result<Self> {
        Ok(Self { parent, name, stat: rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)? })
    }

    fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    /// Opens the entry, which must be a file or a directory.
    fn open(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(self.parent, self.name, flags, Mode::empty())?)
    }
}

/// Opens the parent directory of a resolved path, and returns it with the last component. For the root, returns the
/// root and `.`.
fn locate<'a>(root: BorrowedFd<'_>, path: &'a Path) -> io::Result<(OwnedFd, &'a OsStr)> {
    let parent = dirfd::open_directory_in(root, path.parent().unwrap_or(Path::new("")))?;
    Ok((parent, path.file_name().unwrap_or(OsStr::new("."))))
}

/// Lists the names in an open directory whose path is `path`.
fn children(directory: BorrowedFd<'_>, path: &Path) -> io::Result<Vec<OsString>> {
    children_within(directory, path, DEEPEST)
}

fn children_within(directory: BorrowedFd<'_>, path: &Path, depth: usize) -> io::Result<Vec<OsString>> {
    if path.iter().count() > depth {
        return Err(io::Error::other(format!("directories are nested more than {depth} deep")));
    }
    dirfd::entries(directory)
}

/// A directory below the store's temporary directory, deleted on drop.
pub(crate) struct Scratch {
    store: Store,
    pub path: PathBuf,
}

impl Scratch {
    /// Creates the directory with mode 755.
    pub(crate) fn new(store: &Store) -> io::Result<Self> {
        let scratch = Self { store: store.clone(), path: store.scratch() };
        std::fs::create_dir(&scratch.path)?;
        rustix::fs::chmod(&scratch.path, Mode::from_raw_mode(0o755))?;
        Ok(scratch)
    }

    /// Turns the directory into a layer of the store.
    pub(crate) fn into_layer(mut self) -> Result<LayerHold, String> {
        self.store.adopt_directory(&std::mem::take(&mut self.path)).map_err(|error| error.report())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Remove an empty directory directly, to avoid the background thread that `discard` uses.
        if std::fs::remove_dir(&self.path).is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
            self.store.discard(&self.path);
        }
    }
}

#[cfg(test)]
mod tests;
