//! Copies files into a step's root filesystem. Both builders use this for `COPY` and `ADD`.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use engine_image::archive::{self, ExtractOptions};
use engine_image::dirfd;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::select::Match;
use super::{DEEPEST, DEEPEST_CLASSIC, Entry, Selected, children_within, locate, open_archive, resolve};
use crate::Rules;
use crate::plan::mode::Chmod;

/// Files up to this size are copied by one read and one write.
const SMALL: usize = 128 << 10;

/// The state of one `COPY` or `ADD` while it copies.
pub(crate) struct Copier<'a> {
    root: BorrowedFd<'a>,
    /// The absolute destination. A trailing slash means a directory.
    destination: &'a str,
    pub rules: Rules,
    /// The UID and GID from `--chown`.
    pub owner: Option<(u32, u32)>,
    pub chmod: Option<&'a Chmod>,
    /// Whether a directory may replace a file or link and vice versa, as happens when layers are stacked. Set for
    /// `--link` and in classic builds.
    pub replaces: bool,
    /// Whether the owners of the current source's files are ignored. Without `--chown`, root then owns the copies.
    pub drops_owners: bool,
    /// The maximum unpacked size of an archive, in bytes.
    pub room: u64,
    pub is_cancelled: &'a dyn Fn() -> bool,
    /// The destinations of hard-linked files that were already copied, by device and inode.
    links: HashMap<(u64, u64), PathBuf>,
    buffer: Vec<u8>,
}

impl<'a> Copier<'a> {
    pub(crate) fn new(root: BorrowedFd<'a>, destination: &'a str) -> Self {
        Self {
            root,
            destination,
            rules: Rules::BuildKit,
            owner: None,
            chmod: None,
            replaces: false,
            drops_owners: false,
            room: u64::MAX,
            is_cancelled: &|| false,
            links: HashMap::new(),
            buffer: vec![0; SMALL],
        }
    }

    /// Copies each selected file or directory to the destination. With `unpack`, archives are extracted instead of
    /// copied.
    pub(crate) fn copy(&mut self, from: BorrowedFd<'_>, selected: &Selected, unpack: bool) -> io::Result<()> {
        if selected.keeps_parents && selected.matches.is_empty() {
            self.make_directories(Path::new(self.destination))?;
        }
        for found in &selected.matches {
            self.links.clear();
            let (parent, name) = locate(from, &found.path)?;
            let entry = Entry::of(parent.as_fd(), name)?;
            if !(unpack && entry.kind() == FileType::RegularFile && self.unpack(&entry)?) {
                self.copy_match(from, selected, found, &entry)?;
            }
        }
        Ok(())
    }

    fn copy_match(
        &mut self,
        from: BorrowedFd<'_>,
        selected: &Selected,
        found: &Match,
        entry: &Entry<'_>,
    ) -> io::Result<()> {
        let filtered = selected.filtered_as(found, entry);
        let mut target = resolve(self.root, Path::new(self.destination))?;
        if selected.keeps_parents && !filtered.as_os_str().is_empty() {
            self.make_directories(&target)?;
            for (name, source) in found.parents(from)? {
                let path = resolve(self.root, &target.join(name))?;
                let (parent, name) = locate(self.root, &path)?;
                if make_directory(parent.as_fd(), name)? {
                    self.set_metadata(
                        Entry::of(parent.as_fd(), name)?.open()?.as_fd(),
                        source.as_fd(),
                        &rustix::fs::fstat(&source)?,
                    )?;
                }
            }
            target.push(&found.name);
        } else if entry.kind() == FileType::Directory {
            let directory = self.make_directories(&target)?;
            return self.contents(entry, directory.as_fd(), &target, selected, filtered);
        } else if self.destination.ends_with('/') || dirfd::open_directory_in(self.root, &target).is_ok() {
            target.push(filtered);
            if self.rules == Rules::Classic {
                // If the target is a symbolic link, the classic builder writes through the link, whereas BuildKit
                // replaces it.
                target = resolve(self.root, &target)?;
            }
        }
        let parent = self.make_directories(target.parent().unwrap_or(Path::new("")))?;
        self.entry(entry, parent.as_fd(), &target, selected, filtered)
    }

    fn make_directories(&self, path: &Path) -> io::Result<OwnedFd> {
        let mode = match self.chmod {
            Some(Chmod::Octal(mode)) => mode & 0o777,
            Some(Chmod::Symbolic(_)) | None => 0o755,
        };
        dirfd::make_directories_in(self.root, path, mode, Some(self.owner.unwrap_or((0, 0))))
            .map_err(|error| io::Error::other(format!("cannot copy to /{}: {error}", path.display())))
    }

    fn contents(
        &mut self,
        source: &Entry<'_>,
        into: BorrowedFd<'_>,
        target: &Path,
        selected: &Selected,
        filtered: &Path,
    ) -> io::Result<()> {
        let directory = source.open()?;
        let depth = if self.rules == Rules::Classic { DEEPEST_CLASSIC } else { DEEPEST };
        for name in children_within(directory.as_fd(), filtered, depth)? {
            let child = Entry::of(directory.as_fd(), &name)?;
            let filtered = filtered.join(&name);
            if selected.includes(&child, &filtered)? {
                self.entry(&child, into, &target.join(&name), selected, &filtered)?;
            }
        }
        Ok(())
    }

    /// Copies an entry to `target`. `into` is the open parent directory of `target`.
    fn entry(
        &mut self,
        source: &Entry<'_>,
        into: BorrowedFd<'_>,
        target: &Path,
        selected: &Selected,
        filtered: &Path,
    ) -> io::Result<()> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("context canceled"));
        }
        let name = target.file_name().ok_or(Errno::ISDIR)?;
        let is_directory = |entry: &Entry<'_>| entry.kind() == FileType::Directory;
        if self.replaces
            && Entry::of(into, name).is_ok_and(|there| is_directory(&there) != is_directory(source))
        {
            dirfd::remove_all(into, name)?;
        }
        if !is_directory(source) {
            let copied = self.leaf(source, into, name, target);
            return copied.map_err(|error| match error.kind() {
                io::ErrorKind::IsADirectory => {
                    io::Error::other(format!("cannot replace directory /{} with a file", target.display()))
                }
                kind => io::Error::new(kind, format!("cannot copy to /{}: {error}", target.display())),
            });
        }
        make_directory(into, name)?;
        let there = Entry::of(into, name)?;
        if there.kind() != FileType::Directory {
            return Err(io::Error::other(format!("cannot copy to non-directory: /{}", target.display())));
        }
        let directory = there.open()?;
        self.contents(source, directory.as_fd(), target, selected, filtered)?;
        self.set_metadata(directory.as_fd(), source.open()?.as_fd(), &source.stat)
    }

    fn leaf(
        &mut self,
        source: &Entry<'_>,
        into: BorrowedFd<'_>,
        name: &OsStr,
        target: &Path,
    ) -> io::Result<()> {
        let stat = &source.stat;
        match source.kind() {
            FileType::RegularFile => return self.file(source, into, name, target),
            FileType::Symlink => {
                let link = rustix::fs::readlinkat(source.parent, source.name, Vec::new())?;
                replacing(into, name, || rustix::fs::symlinkat(link.as_c_str(), into, name))?;
            }
            // Skip sockets, which are useless without their process, and whiteouts, which only mark deleted files.
            FileType::Socket => return Ok(()),
            _ if dirfd::is_whiteout(stat) => return Ok(()),
            kind => {
                replacing(into, name, || rustix::fs::mknodat(into, name, kind, Mode::empty(), stat.st_rdev))?
            }
        }
        let (uid, gid) = self.owner_of(stat);
        dirfd::chown(into, name, uid, gid)?;
        if source.kind() != FileType::Symlink {
            rustix::fs::chmodat(into, name, self.mode_of(stat), AtFlags::empty())?;
        }
        Ok(rustix::fs::utimensat(into, name, &self.times_of(stat), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn file(
        &mut self,
        source: &Entry<'_>,
        into: BorrowedFd<'_>,
        name: &OsStr,
        target: &Path,
    ) -> io::Result<()> {
        let stat = &source.stat;
        if stat.st_nlink > 1 {
            if let Some(first) = self.links.get(&(stat.st_dev, stat.st_ino)) {
                let (directory, first) = locate(self.root, first)?;
                return replacing(into, name, || {
                    rustix::fs::linkat(&directory, first, into, name, AtFlags::empty())
                });
            }
            self.links.insert((stat.st_dev, stat.st_ino), target.to_owned());
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mode = self.mode_of(stat) & (Mode::RWXU | Mode::RWXG | Mode::RWXO);
        let mut from = File::from(source.open()?);
        let mut to = File::from(replacing(into, name, || rustix::fs::openat(into, name, flags, mode))?);
        match usize::try_from(stat.st_size).ok().and_then(|size| self.buffer.get_mut(..size)) {
            Some(content) => from.read_exact(content).and_then(|()| to.write_all(content))?,
            None => drop(io::copy(&mut from, &mut to)?),
        }
        self.set_metadata(to.as_fd(), from.as_fd(), stat)
    }

    /// Copies a file's metadata. The order matters: changing the owner clears the setuid bit and capabilities, and an
    /// ACL changes the mode.
    fn set_metadata(&self, file: BorrowedFd<'_>, from: BorrowedFd<'_>, source: &Stat) -> io::Result<()> {
        let (uid, gid) = self.owner_of(source);
        // Avoid needless changes. Each change goes through the file system's journal, which costs more than this
        // `fstat`.
        let now = rustix::fs::fstat(file)?;
        let changes_owner = (now.st_uid, now.st_gid) != (uid, gid);
        if changes_owner {
            rustix::fs::fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
        }
        let mut attributes = dirfd::attributes(from)?;
        if self.rules == Rules::Classic {
            attributes.retain(|(name, _)| name == b"security.capability");
        }
        for (name, value) in &attributes {
            rustix::fs::fsetxattr(file, name.as_slice(), value, XattrFlags::empty())?;
        }
        let may_have_changed = changes_owner || !attributes.is_empty();
        if may_have_changed || now.st_mode & 0o7777 != self.mode_of(source).as_raw_mode() {
            rustix::fs::fchmod(file, self.mode_of(source))?;
        }
        Ok(rustix::fs::futimens(file, &self.times_of(source))?)
    }

    fn owner_of(&self, source: &Stat) -> (u32, u32) {
        self.owner.unwrap_or(if self.drops_owners { (0, 0) } else { (source.st_uid, source.st_gid) })
    }

    fn mode_of(&self, source: &Stat) -> Mode {
        let is_directory = FileType::from_raw_mode(source.st_mode) == FileType::Directory;
        let mode = source.st_mode & 0o7777;
        Mode::from_raw_mode(self.chmod.map_or(mode, |chmod| chmod.apply(mode, is_directory)))
    }

    /// Returns the timestamps for a copy of `source`. The classic builder keeps whole seconds. BuildKit keeps
    /// nanoseconds too, which matters when a later step runs `make`.
    fn times_of(&self, source: &Stat) -> Timestamps {
        let time = match self.rules {
            Rules::Classic => Timespec { tv_sec: source.st_mtime.max(0), tv_nsec: 0 },
            _ => Timespec { tv_sec: source.st_mtime, tv_nsec: source.st_mtime_nsec as _ },
        };
        Timestamps { last_access: time, last_modification: time }
    }

    /// Extracts an archive into the destination. Returns false if the file is not an archive.
    fn unpack(&self, source: &Entry<'_>) -> io::Result<bool> {
        let Some(mut tar) = open_archive(|| source.open().map(File::from))? else { return Ok(false) };
        // The classic builder does not apply `--chown` to an archive.
        let owner = if self.rules == Rules::Classic { None } else { self.owner };
        let path = Path::new(self.destination);
        let directory = dirfd::make_directories_in(self.root, path, 0o755, owner.or(Some((0, 0))))?;
        let options = ExtractOptions { owner, most_bytes: self.room, ..ExtractOptions::default() };
        archive::extract_strictly(directory.as_fd(), &mut tar, &options).map(|_| true)
    }
}

/// Creates a directory. Returns false if the name already exists.
fn make_directory(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<bool> {
    match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
        Err(Errno::EXIST) => Ok(false),
        made => Ok(made.map(|()| true)?),
    }
}

/// Creates an entry, replacing any existing entry that is not a directory.
fn replacing<T>(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    create: impl Fn() -> rustix::io::Result<T>,
) -> io::Result<T> {
    match create() {
        Err(Errno::EXIST) => {
            Ok(rustix::fs::unlinkat(parent, name, AtFlags::empty()).and_then(|()| create())?)
        }
        created => Ok(created?),
    }
}
