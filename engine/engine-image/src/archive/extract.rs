//! Unpacking a tar stream below a root descriptor.
//!
//! An archive cannot affect anything outside the root. Names are normalised, the kernel confines each lookup
//! (`openat2`, as if chrooted), a final link is never followed, and `trusted.overlay.*` attributes are ignored.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::header::{Entry, Kind, bad};
use super::reader::{Reader, Watch};
use crate::dirfd;
use crate::remove::remove_unless_mounted;

/// The options for extracting an archive.
#[derive(Debug, Clone)]
pub struct ExtractOptions {
    /// Whether `.wh.` entries become overlayfs whiteouts and opaque directories.
    pub layer: bool,
    /// The UID and GID that replace the owners in the archive.
    pub owner: Option<(u32, u32)>,
    /// Whether to refuse to replace a directory with a non-directory, and the reverse. Used by `docker cp`.
    pub keep_folders: bool,
    /// Whether a name that climbs above the root is clamped to the root, as after a chroot, instead of being rejected.
    pub rooted: bool,
    /// The maximum bytes of content to extract before failing.
    pub most_bytes: u64,
}

impl Default for ExtractOptions {
    fn default() -> Self {
        Self { layer: false, owner: None, keep_folders: false, rooted: false, most_bytes: u64::MAX }
    }
}

/// The totals of an extraction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extracted {
    pub entries: u64,
    /// The total size of the regular files, in bytes.
    pub bytes: u64,
}

const MAX_ENTRIES: u64 = 10_000_000;
const DEEPEST: usize = 4096;
const WHITEOUT: &[u8] = b".wh.";

/// Unpacks the whole stream.
pub fn extract<R: io::BufRead, W: Watch>(
    root: BorrowedFd<'_>,
    reader: &mut Reader<R, W>,
    options: &ExtractOptions,
) -> io::Result<Extracted> {
    extract_all(root, reader, options, false)
}

/// Works like [`extract`], but fails if an entry's path leads through a symbolic link whose target does not exist
/// inside the root.
pub fn extract_strictly<R: io::BufRead, W: Watch>(
    root: BorrowedFd<'_>,
    reader: &mut Reader<R, W>,
    options: &ExtractOptions,
) -> io::Result<Extracted> {
    extract_all(root, reader, options, true)
}

fn extract_all<R: io::BufRead, W: Watch>(
    root: BorrowedFd<'_>,
    reader: &mut Reader<R, W>,
    options: &ExtractOptions,
    is_strict: bool,
) -> io::Result<Extracted> {
    let mut extractor = Extractor {
        root,
        options,
        is_strict,
        parent: None,
        directory_times: Vec::new(),
        total: Extracted::default(),
    };
    while let Some(entry) = reader.next_entry()? {
        extractor.entry(&entry, reader).map_err(|error| named(&entry, error))?;
    }
    extractor.finish()?;
    Ok(extractor.total)
}

fn named(entry: &Entry, error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return io::Error::new(error.kind(), "unexpected EOF");
    }
    let path = String::from_utf8_lossy(&entry.path[..entry.path.len().min(300)]).into_owned();
    io::Error::new(error.kind(), format!("could not unpack {path:?}: {error}"))
}

struct Extractor<'a> {
    root: BorrowedFd<'a>,
    options: &'a ExtractOptions,
    is_strict: bool,
    /// The path and descriptor of the parent directory of the last extracted entry.
    parent: Option<(PathBuf, OwnedFd)>,
    directory_times: Vec<(PathBuf, Timestamps)>,
    total: Extracted,
}

impl Extractor<'_> {
    fn entry<R: io::BufRead, W: Watch>(
        &mut self,
        entry: &Entry,
        reader: &mut Reader<R, W>,
    ) -> io::Result<()> {
        self.total.entries += 1;
        if self.total.entries > MAX_ENTRIES {
            return Err(bad("the archive has too many entries"));
        }
        let path = self.inside(&entry.path)?;
        let Some(name) = path.file_name().map(OsStr::to_owned) else {
            return self.root_entry(entry);
        };
        let directory = path.parent().unwrap_or(Path::new("")).to_owned();
        if self.options.layer && name.as_bytes().starts_with(WHITEOUT) {
            return self.whiteout(&directory, &name.as_bytes()[WHITEOUT.len()..]);
        }
        self.enter(&directory)?;
        let opaque = self.make_room(&path, &name, entry.kind, reader)?;
        let parent = self.current();
        match entry.kind {
            Kind::Folder => self.directory(&path, &name, entry, opaque)?,
            Kind::File => {
                let file = self.file(&name, entry, reader)?;
                apply_to_file(&file, entry, self.options.owner)?;
            }
            Kind::Symlink => {
                rustix::fs::symlinkat(OsStr::from_bytes(&entry.link), parent, &name)?;
                self.metadata(&name, entry)?;
            }
            Kind::HardLink => self.hard_link(&name, entry)?,
            Kind::CharDevice | Kind::BlockDevice | Kind::Fifo => self.device(&name, entry)?,
            // Docker ignores what it does not know, with a line in its log.
            Kind::Other(flag) => tracing::debug!(flag, "skipping an archive entry of unknown type"),
        }
        Ok(())
    }

    /// Applies the entry `./`, which only sets the root's metadata.
    fn root_entry(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.kind == Kind::Folder && self.options.layer {
            let (uid, gid) = self.options.owner.unwrap_or((entry.uid, entry.gid));
            rustix::fs::fchown(self.root, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
            rustix::fs::fchmod(self.root, Mode::from_raw_mode(entry.mode))?;
            self.directory_times.push((PathBuf::from("."), times(entry)));
        }
        Ok(())
    }

    /// Makes `directory` the current parent directory, creating its missing components.
    fn enter(&mut self, directory: &Path) -> io::Result<()> {
        if self.parent.as_ref().is_some_and(|(path, _)| path == directory) {
            return Ok(());
        }
        if self.is_strict
            && let Some(existing) =
                directory.ancestors().find(|path| dirfd::lstat_in(self.root, path).is_ok())
            && dirfd::stat_in(self.root, existing).is_err()
        {
            return Err(bad(format!(
                "{existing:?} is a link to something that is not inside the destination"
            )));
        }
        let opened = dirfd::make_directories_in(self.root, directory, 0o755, self.options.owner)?;
        self.parent = Some((directory.to_owned(), opened));
        Ok(())
    }

    fn current(&self) -> BorrowedFd<'_> {
        self.parent.as_ref().map_or(self.root, |(_, directory)| directory.as_fd())
    }

    /// Removes the existing file or directory at an entry's path. An existing directory is kept if the entry is also a
    /// directory. Returns true if the removed file was a whiteout of this layer.
    fn make_room<R: io::BufRead, W: Watch>(
        &mut self,
        path: &Path,
        name: &OsStr,
        kind: Kind,
        reader: &mut Reader<R, W>,
    ) -> io::Result<bool> {
        let stat = match rustix::fs::statat(self.current(), name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        let was_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let is_directory = kind == Kind::Folder;
        if was_directory && is_directory {
            return Ok(false);
        }
        if self.options.keep_folders && was_directory {
            return Err(io::Error::other(format!("cannot overwrite directory {path:?} with non-directory")));
        }
        if self.options.keep_folders && is_directory {
            return Err(io::Error::other(format!("cannot overwrite non-directory {path:?} with directory")));
        }
        reader.watch.replaced(path, self.current(), name)?;
        remove_unless_mounted(self.current(), name)?;
        if was_directory {
            // Reopen the current directory, because its path may have led through the directory that was just removed.
            let directory = path.parent().unwrap_or(Path::new("")).to_owned();
            self.parent = None;
            self.enter(&directory)?;
        }
        Ok(self.options.layer && dirfd::is_whiteout(&stat))
    }

    fn directory(&mut self, path: &Path, name: &OsStr, entry: &Entry, opaque: bool) -> io::Result<()> {
        let parent = self.current();
        match rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o700)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        self.metadata(name, entry)?;
        if opaque {
            self.make_opaque(path)?;
        }
        self.directory_times.push((path.to_owned(), times(entry)));
        Ok(())
    }

    fn file<R: io::BufRead, W: Watch>(
        &mut self,
        name: &OsStr,
        entry: &Entry,
        reader: &mut Reader<R, W>,
    ) -> io::Result<OwnedFd> {
        self.total.bytes = self.total.bytes.saturating_add(entry.size);
        if self.total.bytes > self.options.most_bytes {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "the archive unpacks to more than the {} bytes there is room for",
                    self.options.most_bytes
                ),
            ));
        }
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = rustix::fs::openat(self.current(), name, flags, Mode::from_raw_mode(0o600))?;
        match &entry.sparse {
            None => reader.content(|piece| write_all(&file, piece))?,
            Some(segments) => sparse_content(&file, segments, entry.size, reader)?,
        }
        Ok(file)
    }

    fn inside(&self, raw: &[u8]) -> io::Result<PathBuf> {
        inside(raw, self.options.rooted)
    }

    fn hard_link(&self, name: &OsStr, entry: &Entry) -> io::Result<()> {
        let target = self.inside(&entry.link)?;
        let Some(target_name) = target.file_name() else {
            return Err(bad(format!("invalid hardlink to {target:?}")));
        };
        let directory = dirfd::open_directory_in(self.root, target.parent().unwrap_or(Path::new("")))?;
        Ok(rustix::fs::linkat(&directory, target_name, self.current(), name, AtFlags::empty())?)
    }

    fn device(&self, name: &OsStr, entry: &Entry) -> io::Result<()> {
        let kind = match entry.kind {
            Kind::CharDevice => FileType::CharacterDevice,
            Kind::BlockDevice => FileType::BlockDevice,
            _ => FileType::Fifo,
        };
        let device = rustix::fs::makedev(entry.device.0, entry.device.1);
        rustix::fs::mknodat(self.current(), name, kind, Mode::from_raw_mode(entry.mode), device)?;
        self.metadata(name, entry)
    }

    /// Sets the owner, mode, attributes and time of an entry by name, without opening it.
    fn metadata(&self, name: &OsStr, entry: &Entry) -> io::Result<()> {
        let parent = self.current();
        let (uid, gid) = self.options.owner.unwrap_or((entry.uid, entry.gid));
        dirfd::chown(parent, name, uid, gid)?;
        if entry.kind != Kind::Symlink {
            rustix::fs::chmodat(parent, name, Mode::from_raw_mode(entry.mode), AtFlags::empty())?;
        }
        if entry.kind == Kind::Folder && !entry.xattrs.is_empty() {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
            set_xattrs(&directory, entry)?;
        }
        Ok(rustix::fs::utimensat(parent, name, &times(entry), AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Applies a whiteout. `.wh.NAME` hides NAME in lower layers, and `.wh..wh..opq` hides the directory's whole lower
    /// content.
    fn whiteout(&mut self, directory: &Path, hidden: &[u8]) -> io::Result<()> {
        if hidden == b".wh..opq" {
            self.enter(directory)?;
            return self.make_opaque(directory);
        }
        if hidden.starts_with(WHITEOUT) {
            // Other `.wh..wh.` entries are metadata of the obsolete AUFS file system.
            return Ok(());
        }
        if hidden.is_empty() || hidden == b"." || hidden == b".." {
            return Err(bad("invalid whiteout"));
        }
        self.enter(directory)?;
        let name = OsString::from(OsStr::from_bytes(hidden));
        match rustix::fs::statat(self.current(), &name, AtFlags::SYMLINK_NOFOLLOW) {
            // A whiteout applies only to lower layers, so an entry of the same name in this layer is kept.
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                self.make_opaque(&directory.join(&name))
            }
            Ok(_) => Ok(()),
            Err(Errno::NOENT) => {
                let mode = Mode::from_raw_mode(0);
                Ok(rustix::fs::mknodat(self.current(), &name, FileType::CharacterDevice, mode, 0)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn make_opaque(&self, directory: &Path) -> io::Result<()> {
        let directory = dirfd::open_in(self.root, directory, OFlags::RDONLY | OFlags::DIRECTORY)?;
        Ok(rustix::fs::fsetxattr(&directory, "trusted.overlay.opaque", b"y", XattrFlags::empty())?)
    }

    /// Sets the times of directories. This comes last, because filling a directory changes its time.
    fn finish(&mut self) -> io::Result<()> {
        for (path, times) in self.directory_times.drain(..).rev() {
            match dirfd::open_in(self.root, &path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW) {
                Ok(directory) => rustix::fs::futimens(&directory, &times)?,
                // Replaced by a later entry.
                Err(_) => continue,
            }
        }
        Ok(())
    }
}

/// Returns an entry's path below the root. A path that escapes is rejected as an attack, unless `rooted` is set.
fn inside(raw: &[u8], rooted: bool) -> io::Result<PathBuf> {
    let path = Path::new(OsStr::from_bytes(raw));
    let mut depth: i64 = 0;
    let mut deepest = 0;
    for component in path.components() {
        match component {
            std::path::Component::Normal(_) => depth += 1,
            std::path::Component::ParentDir => depth -= 1,
            _ => {}
        }
        deepest += 1;
        if depth < 0 && !rooted {
            return Err(bad(format!("{path:?} is outside of the archive's root")));
        }
    }
    if deepest > DEEPEST {
        return Err(bad("a path in the archive is too deep"));
    }
    Ok(dirfd::clean(path))
}

fn write_all(file: &OwnedFd, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(file, bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn sparse_content<R: io::BufRead, W: Watch>(
    file: &OwnedFd,
    segments: &[(u64, u64)],
    size: u64,
    reader: &mut Reader<R, W>,
) -> io::Result<()> {
    rustix::fs::ftruncate(file, size)?;
    let mut segments = segments.iter().copied().filter(|(_, length)| *length > 0);
    let mut current = segments.next();
    reader.content(|mut piece| {
        while !piece.is_empty() {
            let Some((offset, length)) = current else { return Err(bad("archive/tar: invalid sparse map")) };
            let now = piece.len().min(usize::try_from(length).unwrap_or(usize::MAX));
            let written = rustix::io::pwrite(file, &piece[..now], offset)?;
            piece = &piece[written..];
            let left = length - written as u64;
            current = if left > 0 { Some((offset + written as u64, left)) } else { segments.next() };
        }
        Ok(())
    })
}

fn apply_to_file(file: &OwnedFd, entry: &Entry, owner: Option<(u32, u32)>) -> io::Result<()> {
    let (uid, gid) = owner.unwrap_or((entry.uid, entry.gid));
    rustix::fs::fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
    rustix::fs::fchmod(file, Mode::from_raw_mode(entry.mode))?;
    set_xattrs(file, entry)?;
    Ok(rustix::fs::futimens(file, &times(entry))?)
}

/// Sets extended attributes. As in Docker, attributes that the file system or our privileges do not allow are skipped.
fn set_xattrs(file: &OwnedFd, entry: &Entry) -> io::Result<()> {
    for (name, value) in &entry.xattrs {
        if name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.") {
            continue;
        }
        match rustix::fs::fsetxattr(file, OsStr::from_bytes(name), value, XattrFlags::empty()) {
            Ok(()) => {}
            Err(Errno::NOTSUP | Errno::PERM) => {
                tracing::debug!(name = %String::from_utf8_lossy(name), "an extended attribute was left out");
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn times(entry: &Entry) -> Timestamps {
    // Like Docker, clamp times before 1970 to the epoch.
    let time = if entry.mtime < 0 {
        Timespec { tv_sec: 0, tv_nsec: 0 }
    } else {
        Timespec { tv_sec: entry.mtime, tv_nsec: entry.mtime_nanos.into() }
    };
    Timestamps { last_access: time, last_modification: time }
}
