//! Maintains a copy of a client's directory on the engine's disk. All functions in this module block.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine_build::solve::Checksums;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Timespec, Timestamps, XattrFlags};
use tokio::sync::mpsc;

use super::listing::{self, Changes};
use super::receive::UNREADABLE;
use crate::messages::session::{Packet, Stat};

/// The maximum number of files that a client may send concurrently. BuildKit's clients send four.
const MAX_OPEN_FILES: usize = 64;

/// A directory that holds exactly `entries`. Dropping it deletes the directory.
pub(super) struct Tree {
    pub(super) path: PathBuf,
    pub(super) entries: Vec<Stat>,
    pub(super) size: u64,
    pub(super) checksums: Arc<Checksums>,
}

impl Tree {
    pub(super) fn create(path: PathBuf) -> io::Result<Tree> {
        if let Some(parent) = path.parent() {
            // The directory is private because contexts may contain device nodes and setuid programs.
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        }
        std::fs::create_dir(&path)?;
        let tree = Tree { path, entries: Vec::new(), size: 0, checksums: Arc::default() };
        rustix::fs::chmod(&tree.path, Mode::from_raw_mode(0o755))?;
        Ok(tree)
    }

    /// Applies `changes`, so that the tree matches the listing `new`. That listing must be valid. `packets` provides
    /// the content of new files, which may total at most `room` bytes. If the update fails, the tree is deleted.
    pub(super) fn update(
        mut self,
        mut new: Vec<Stat>,
        changes: &Changes,
        packets: mpsc::Receiver<Packet>,
        room: u64,
    ) -> io::Result<Tree> {
        let root = File::open(&self.path)?;
        let root = root.as_fd();
        for entry in changes.remove.iter().map(|&at| &self.entries[at]) {
            let flags =
                if entry.kind() == FileType::Directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
            rustix::fs::unlinkat(root, path(entry), flags).map_err(at(entry))?;
            self.checksums.invalidate(path(entry));
        }
        let mut expected = HashSet::new();
        for &position in &changes.create {
            let entry = &new[position];
            self.checksums.invalidate(path(entry));
            if entry.content_size() > 0 {
                expected.insert(position);
            } else if !entry.is_hard_link() {
                create_without_content(root, entry).map_err(at(entry))?;
            }
        }
        write_contents(root, &mut new, expected, packets, room)?;
        for entry in changes.create.iter().map(|&at| &new[at]).filter(|entry| entry.is_hard_link()) {
            rustix::fs::linkat(root, &*entry.link, root, path(entry), AtFlags::empty()).map_err(at(entry))?;
        }
        for entry in changes.chmod.iter().map(|&at| &new[at]) {
            rustix::fs::chmodat(root, path(entry), mode(entry), AtFlags::empty()).map_err(at(entry))?;
            self.checksums.invalidate(path(entry));
        }
        for entry in changes.touch.iter().map(|&at| &new[at]) {
            set_time(root, entry).map_err(at(entry))?;
        }
        self.size = listing::content_size(&new);
        self.entries = new;
        Ok(self)
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "could not delete a build context");
        }
    }
}

fn write_contents(
    root: BorrowedFd<'_>,
    entries: &mut [Stat],
    mut expected: HashSet<usize>,
    mut packets: mpsc::Receiver<Packet>,
    mut room: u64,
) -> io::Result<()> {
    let mut open: HashMap<usize, (File, i64)> = HashMap::new();
    while !expected.is_empty() || !open.is_empty() {
        let packet = packets.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
        let position = packet.id as usize;
        if open.len() < MAX_OPEN_FILES && expected.remove(&position) {
            let entry = &entries[position];
            open.insert(position, (create_file(root, entry).map_err(at(entry))?, 0));
        }
        let unrequested = || io::Error::other("the client sent a file that was not requested");
        let (file, written) = open.get_mut(&position).ok_or_else(unrequested)?;
        let entry = &mut entries[position];
        if !packet.data.is_empty() {
            room = room.checked_sub(packet.data.len() as u64).ok_or(io::ErrorKind::StorageFull)?;
            *written += packet.data.len() as i64;
            file.write_all(&packet.data).map_err(at(entry))?;
            continue;
        }
        if *written == 0 {
            return Err(at(entry)(io::Error::other(UNREADABLE)));
        }
        set_attributes(file, entry).map_err(at(entry))?;
        if *written != entry.size {
            // The file changed after it was listed. Give it an impossible time, so that no later listing matches this
            // entry.
            entry.size = *written;
            entry.modified = i64::MIN;
        }
        open.remove(&position);
    }
    Ok(())
}

fn create_without_content(root: BorrowedFd<'_>, entry: &Stat) -> io::Result<()> {
    match entry.kind() {
        FileType::RegularFile => set_attributes(&create_file(root, entry)?, entry),
        FileType::Directory => {
            rustix::fs::mkdirat(root, path(entry), Mode::RWXU)?;
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            set_attributes(&rustix::fs::openat(root, path(entry), flags, Mode::empty())?.into(), entry)
        }
        FileType::Symlink => {
            rustix::fs::symlinkat(&*entry.link, root, path(entry))?;
            set_time(root, entry)
        }
        special => {
            let device = rustix::fs::makedev(entry.major as u32, entry.minor as u32);
            rustix::fs::mknodat(root, path(entry), special, Mode::empty(), device)?;
            rustix::fs::chmodat(root, path(entry), mode(entry), AtFlags::empty())?;
            set_time(root, entry)
        }
    }
}

fn create_file(root: BorrowedFd<'_>, entry: &Stat) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(root, path(entry), flags, Mode::RUSR | Mode::WUSR)?.into())
}

fn set_attributes(file: &File, entry: &Stat) -> io::Result<()> {
    for (name, value) in &entry.xattrs {
        // As in BuildKit, a file system that cannot store an attribute does not fail the build.
        let _ = rustix::fs::fsetxattr(file, name, value, XattrFlags::empty());
    }
    rustix::fs::fchmod(file, mode(entry))?;
    Ok(rustix::fs::futimens(file, &times(entry))?)
}

fn set_time(root: BorrowedFd<'_>, entry: &Stat) -> io::Result<()> {
    Ok(rustix::fs::utimensat(root, path(entry), &times(entry), AtFlags::SYMLINK_NOFOLLOW)?)
}

fn times(entry: &Stat) -> Timestamps {
    const NANOS: i64 = 1_000_000_000;
    let time =
        Timespec { tv_sec: entry.modified.div_euclid(NANOS), tv_nsec: entry.modified.rem_euclid(NANOS) };
    Timestamps { last_access: time, last_modification: time }
}

fn mode(entry: &Stat) -> Mode {
    Mode::from_raw_mode(entry.permissions())
}

fn path(entry: &Stat) -> &Path {
    Path::new(OsStr::from_bytes(&entry.path))
}

/// Adds the entry's path to an error.
pub(super) fn at<E: Into<io::Error>>(entry: &Stat) -> impl FnOnce(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", entry.shown()))
    }
}
