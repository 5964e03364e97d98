//! Computes digests of files for cache keys. A digest covers names, types, modes, owners, attributes and content, but
//! not timestamps.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use engine_image::digest::Hasher;
use engine_image::{Digest, dirfd};
use rustix::fs::{FileType, Stat};

use super::{Entry, Selected, children, locate};

/// A cache of the digests of one tree's files and directories, filled on demand.
///
/// Cached digests are not checked against the disk. Code that changes the tree must call [`Checksums::invalidate`].
#[derive(Default)]
pub struct Checksums {
    by_path: Mutex<BTreeMap<Box<[u8]>, Digest>>,
}

impl Checksums {
    /// Drops the cached digests of a path that was created, changed or removed, and those of its ancestors and
    /// descendants.
    pub fn invalidate(&self, path: &Path) {
        let path = dirfd::clean(path);
        let mut known = self.known();
        if known.is_empty() || path.as_os_str().is_empty() {
            return known.clear();
        }
        for ancestor in path.ancestors() {
            known.remove(ancestor.as_os_str().as_bytes());
        }
        let prefix: Box<[u8]> = [path.as_os_str().as_bytes(), b"/"].concat().into();
        let below =
            known.range(prefix.clone()..).map(|(path, _)| path).take_while(|path| path.starts_with(&prefix));
        for path in below.cloned().collect::<Vec<_>>() {
            known.remove(&path);
        }
    }

    pub(crate) fn digest(&self, root: BorrowedFd<'_>, selected: &Selected) -> io::Result<Digest> {
        let mut walk = Walk { checksums: self, selected, buffer: vec![0; 64 << 10] };
        let mut hasher = Hasher::new();
        for found in &selected.matches {
            hasher.update(found.name.as_os_str().as_bytes());
            hasher.update(b"\0");
            for (_, directory) in found.parents(root)? {
                hash_metadata(&rustix::fs::fstat(&directory)?, &mut hasher);
                hash_attributes(directory.as_fd(), &mut hasher)?;
            }
            let (parent, name) = locate(root, &found.path)?;
            let entry = Entry::of(parent.as_fd(), name)?;
            hasher.update(walk.entry(&entry, &found.path, selected.filtered_as(found, &entry))?.as_bytes());
        }
        Ok(hasher.finish())
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<Box<[u8]>, Digest>> {
        self.by_path.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Walk<'a> {
    checksums: &'a Checksums,
    selected: &'a Selected,
    buffer: Vec<u8>,
}

impl Walk<'_> {
    /// Computes the digest of an entry. `path` is relative to the root, and `filtered` is the path that `--exclude` is
    /// matched against.
    fn entry(&mut self, entry: &Entry<'_>, path: &Path, filtered: &Path) -> io::Result<Digest> {
        // With `--exclude`, a directory's digest is valid only for this selection, so it cannot be shared through the
        // cache.
        let is_whole = self.selected.exclude.is_empty() || entry.kind() != FileType::Directory;
        if let Some(digest) = self.remembered(path)
            && is_whole
        {
            return Ok(digest);
        }
        let mut hasher = Hasher::new();
        // Skip the root's metadata. Its mode is never copied, and depends on how the tree was transferred.
        if !path.as_os_str().is_empty() {
            hash_metadata(&entry.stat, &mut hasher);
        }
        match entry.kind() {
            FileType::Directory => self.directory(entry, path, filtered, &mut hasher)?,
            FileType::RegularFile => self.file(entry, &mut hasher)?,
            FileType::Symlink => {
                hasher.update(rustix::fs::readlinkat(entry.parent, entry.name, Vec::new())?.as_bytes())
            }
            _ => {}
        }
        let digest = hasher.finish();
        if is_whole {
            self.checksums.known().insert(path.as_os_str().as_bytes().into(), digest);
        }
        Ok(digest)
    }

    fn directory(
        &mut self,
        entry: &Entry<'_>,
        path: &Path,
        filtered: &Path,
        hasher: &mut Hasher,
    ) -> io::Result<()> {
        let directory = entry.open()?;
        hash_attributes(directory.as_fd(), hasher)?;
        for name in children(directory.as_fd(), path)? {
            let path = path.join(&name);
            let filtered = filtered.join(&name);
            let digest = match self.remembered(&path) {
                Some(digest) if self.selected.exclude.is_empty() => digest,
                _ => {
                    let child = Entry::of(directory.as_fd(), &name)?;
                    if !self.selected.includes(&child, &filtered)? {
                        continue;
                    }
                    self.entry(&child, &path, &filtered)?
                }
            };
            hasher.update(name.as_bytes());
            hasher.update(b"\0");
            hasher.update(digest.as_bytes());
        }
        Ok(())
    }

    fn file(&mut self, entry: &Entry<'_>, hasher: &mut Hasher) -> io::Result<()> {
        let mut file = std::fs::File::from(entry.open()?);
        hash_attributes(file.as_fd(), hasher)?;
        loop {
            match file.read(&mut self.buffer)? {
                0 => return Ok(()),
                read => hasher.update(&self.buffer[..read]),
            }
        }
    }

    fn remembered(&self, path: &Path) -> Option<Digest> {
        self.checksums.known().get(path.as_os_str().as_bytes()).copied()
    }
}

fn hash_metadata(stat: &Stat, hasher: &mut Hasher) {
    hasher
        .update(format!("{:o} {} {} {}\n", stat.st_mode, stat.st_uid, stat.st_gid, stat.st_rdev).as_bytes());
}

fn hash_attributes(file: BorrowedFd<'_>, hasher: &mut Hasher) -> io::Result<()> {
    hasher.update(format!("{:?}", dirfd::attributes(file)?).as_bytes());
    Ok(())
}
