//! Resolves paths in an untrusted file tree. No lookup can leave the root directory, even through symbolic links.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

pub use crate::remove::{remove_all, remove_tree};

/// How many times `openat2` is attempted while it fails with `EAGAIN`. After that, the path is resolved one component
/// at a time.
const TRIES: usize = 64;
/// The maximum number of symbolic links followed in one path, as in the kernel.
const LINKS: usize = 40;
/// The maximum directory depth that is packed, compared or measured. A limit is needed because a container can nest
/// directories arbitrarily deep.
pub(crate) const MAX_DEPTH: usize = 512;

/// Opens `path` as if `root` were `/`. Neither `..` nor an absolute symbolic link can lead outside `root`. The magic
/// links in `/proc` are rejected.
pub fn open_in(root: BorrowedFd<'_>, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let inside = relative(path);
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    // The kernel answers EAGAIN when a rename elsewhere disturbed the walk; try again.
    for _ in 0..TRIES {
        match rustix::fs::openat2(root, inside, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::AGAIN) => continue,
            other => return Ok(other?),
        }
    }
    // Retrying never helps for a symbolic link to `/..` in a detached mount, and the store's mounts are detached.
    // Resolve the path manually.
    walk_in(root, inside, flags)
}

/// Opens a path like [`open_in`], but resolves it one component at a time from the root.
fn walk_in(root: BorrowedFd<'_>, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let steps = |path: &Path| names(path).rev().map(OsStr::to_owned).collect::<Vec<_>>();
    let mut ahead = steps(path);
    let mut behind: Vec<OwnedFd> = Vec::new();
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        if name == ".." {
            behind.pop();
            continue;
        }
        let directory = behind.last().map_or(root, AsFd::as_fd);
        let here = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let entry_fd = rustix::fs::openat(directory, &name, here, Mode::empty())?;
        let kind = FileType::from_raw_mode(rustix::fs::fstat(&entry_fd)?.st_mode);
        if kind == FileType::Symlink && !(ahead.is_empty() && flags.contains(OFlags::NOFOLLOW)) {
            links += 1;
            if links > LINKS {
                return Err(Errno::LOOP.into());
            }
            let link = rustix::fs::readlinkat(&entry_fd, "", Vec::new())?;
            let link = Path::new(OsStr::from_bytes(link.as_bytes()));
            if link.is_absolute() {
                behind.clear();
            }
            ahead.extend(steps(link));
        } else if ahead.is_empty() {
            let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            return Ok(rustix::fs::openat(directory, &name, flags, Mode::empty())?);
        } else {
            behind.push(entry_fd);
        }
    }
    let directory = behind.last().map_or(root, AsFd::as_fd);
    Ok(rustix::fs::openat(directory, ".", flags | OFlags::CLOEXEC, Mode::empty())?)
}

/// Opens a directory for use with the `*at` calls.
pub fn open_directory_in(root: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    open_in(root, path, OFlags::PATH | OFlags::DIRECTORY)
}

/// Opens a regular file for reading, resolving symbolic links inside the root. Never blocks on a FIFO.
pub fn open_file_in(root: BorrowedFd<'_>, path: &Path) -> io::Result<std::fs::File> {
    let file = std::fs::File::from(open_in(root, path, OFlags::RDONLY | OFlags::NONBLOCK)?);
    if file.metadata()?.is_file() {
        return Ok(file);
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"))
}

/// Returns the status of `path`, following links inside the root.
pub fn stat_in(root: BorrowedFd<'_>, path: &Path) -> io::Result<Stat> {
    Ok(rustix::fs::fstat(open_in(root, path, OFlags::PATH)?)?)
}

/// Returns the status of `path` without following a final link.
pub fn lstat_in(root: BorrowedFd<'_>, path: &Path) -> io::Result<Stat> {
    Ok(rustix::fs::fstat(open_in(root, path, OFlags::PATH | OFlags::NOFOLLOW)?)?)
}

/// Opens a directory, creating missing components with the given mode and owner. Symbolic links are followed, and their
/// missing targets are created too.
pub fn make_directories_in(
    root: BorrowedFd<'_>,
    path: &Path,
    mode: u32,
    owner: Option<(u32, u32)>,
) -> io::Result<OwnedFd> {
    match open_directory_in(root, path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => return other,
    }
    let mut ahead: Vec<_> = names(path).rev().map(OsStr::to_owned).collect();
    let mut done = PathBuf::new();
    let mut directory = open_directory_in(root, &done)?;
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        let next = done.join(&name);
        directory = match open_directory_in(root, &next) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if let Ok(link) = rustix::fs::readlinkat(&directory, &name, Vec::new()) {
                    links += 1;
                    if links > LINKS {
                        return Err(Errno::LOOP.into());
                    }
                    let named = done.join(OsStr::from_bytes(link.as_bytes()));
                    ahead.extend(names(&named).rev().map(OsStr::to_owned));
                    done = PathBuf::new();
                    directory = open_directory_in(root, &done)?;
                    continue;
                }
                make_directory(directory.as_fd(), &name, mode, owner)?;
                open_directory_in(root, &next)?
            }
            other => other?,
        };
        done = next;
    }
    Ok(directory)
}

fn make_directory(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    mode: u32,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(mode))?;
    // Set the mode through a descriptor. Using the name would follow a symbolic link if a running container had just
    // put one there.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::fchmod(rustix::fs::openat(parent, name, flags, Mode::empty())?, Mode::from_raw_mode(mode))?;
    if let Some((uid, gid)) = owner {
        chown(parent, name, uid, gid)?;
    }
    Ok(())
}

/// Changes the owner of an entry without following a symbolic link.
pub fn chown(parent: BorrowedFd<'_>, name: &OsStr, uid: u32, gid: u32) -> io::Result<()> {
    let uid = rustix::fs::Uid::from_raw(uid);
    let gid = rustix::fs::Gid::from_raw(gid);
    Ok(rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// The error for a tree beyond [`MAX_DEPTH`].
pub(crate) fn too_deep(path: &[u8]) -> io::Error {
    let start = String::from_utf8_lossy(&path[..path.len().min(100)]);
    io::Error::other(format!(
        "directories are nested more than {MAX_DEPTH} levels deep, starting with {start:?}"
    ))
}

/// Names in an opened directory, sorted by bytes.
pub fn entries(directory: BorrowedFd<'_>) -> io::Result<Vec<std::ffi::OsString>> {
    let mut names = Vec::new();
    // Reopen the directory for reading, because `directory` may be an `O_PATH` descriptor.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    for entry in rustix::fs::Dir::new(rustix::fs::openat(directory, ".", flags, Mode::empty())?)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(OsStr::from_bytes(name).to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Reads the extended attributes that are preserved when a file is copied: capabilities, ACLs and `user.*`. The result
/// is sorted.
pub fn attributes(file: BorrowedFd<'_>) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    fn read(call: impl Fn(&mut [u8]) -> rustix::io::Result<usize>) -> rustix::io::Result<Vec<u8>> {
        // The second size is the kernel's limit.
        for size in [256, 64 << 10] {
            let mut bytes = vec![0; size];
            match call(&mut bytes) {
                Err(Errno::RANGE) => {}
                Err(Errno::NOTSUP) => return Ok(Vec::new()),
                length => return Ok(bytes[..length?].to_vec()),
            }
        }
        Err(Errno::RANGE)
    }
    let is_kept = |name: &&[u8]| match name.strip_prefix(b"user.") {
        Some(rest) => !rest.starts_with(b"overlay."),
        None => *name == b"security.capability" || name.starts_with(b"system.posix_acl_"),
    };
    let mut attributes = Vec::new();
    for name in read(|list| rustix::fs::flistxattr(file, list))?.split(|byte| *byte == 0).filter(is_kept) {
        attributes.push((name.to_vec(), read(|value| rustix::fs::fgetxattr(file, name, value))?));
    }
    attributes.sort();
    Ok(attributes)
}

/// Whether an entry is an overlayfs whiteout, which marks a deleted file.
pub fn is_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

/// The path without leading slashes; the root itself is `.`.
fn relative(path: &Path) -> &Path {
    let inside = path.strip_prefix("/").unwrap_or(path);
    if inside.as_os_str().is_empty() { Path::new(".") } else { inside }
}

/// Returns a path's components without `/` and `.`. `..` is kept, because the kernel confines it.
fn names(path: &Path) -> impl DoubleEndedIterator<Item = &OsStr> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name),
        Component::ParentDir => Some(OsStr::new("..")),
        _ => None,
    })
}

/// Normalises a path as Go's `filepath.Clean("/" + path)` does, and then drops the leading slash. A `..` component
/// cannot climb above the root.
pub fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => {
                cleaned.pop();
            }
            _ => {}
        }
    }
    cleaned
}

#[doc(hidden)]
#[deprecated(note = "use `make_directories_in`")]
pub fn make_folders_in(
    root: BorrowedFd<'_>,
    path: &Path,
    mode: u32,
    owner: Option<(u32, u32)>,
) -> io::Result<OwnedFd> {
    make_directories_in(root, path, mode, owner)
}

#[doc(hidden)]
#[deprecated(note = "use `open_directory_in`")]
pub fn open_folder_in(root: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    open_directory_in(root, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleaning_stays_inside() {
        for (path, cleaned) in [("/a/./b//c", "a/b/c"), ("../../x", "x"), ("a/../..", ""), ("./", "")] {
            assert_eq!(clean(Path::new(path)), Path::new(cleaned));
        }
    }

    #[test]
    fn links_cannot_leave_the_root() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let inside = dir.path().join("root");
        std::fs::create_dir_all(inside.join("etc")).expect("directory");
        std::fs::write(dir.path().join("secret"), "x").expect("file");
        std::os::unix::fs::symlink("/etc", inside.join("absolute")).expect("link");
        std::os::unix::fs::symlink("../../secret", inside.join("up")).expect("link");
        let root = crate::overlay::open_directory(&inside).expect("root");
        make_directories_in(root.as_fd(), Path::new("absolute/deep/er"), 0o755, None).expect("made inside");
        assert!(inside.join("etc/deep/er").is_dir());
        assert!(stat_in(root.as_fd(), Path::new("up")).is_err());
        assert!(stat_in(root.as_fd(), Path::new("../../secret")).is_err());
        std::os::unix::fs::symlink("/../../made/here", inside.join("dangling")).expect("link");
        make_directories_in(root.as_fd(), Path::new("dangling/too"), 0o755, None).expect("made inside");
        assert!(inside.join("made/here/too").is_dir());
        std::os::unix::fs::symlink("loop", inside.join("loop")).expect("link");
        assert!(make_directories_in(root.as_fd(), Path::new("loop/x"), 0o755, None).is_err());
    }

    #[test]
    fn single_steps_lead_where_the_kernel_goes() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir_all(dir.path().join("a/b")).expect("directory");
        std::fs::write(dir.path().join("a/file"), "x").expect("file");
        for (name, to) in
            [("up", "/../../a/b"), ("side", "../a/./file"), ("loop", "loop"), ("chain", "up/..")]
        {
            std::os::unix::fs::symlink(to, dir.path().join(name)).expect("link");
        }
        let root = crate::overlay::open_directory(dir.path()).expect("root");
        for path in [
            ".",
            "..",
            "up",
            "up/..",
            "up/../..",
            "side",
            "side/x",
            "loop",
            "chain",
            "chain/file",
            "nosuch",
            "../a/b/../file",
        ] {
            for flags in [OFlags::PATH, OFlags::PATH | OFlags::NOFOLLOW, OFlags::RDONLY] {
                let id = |opened: io::Result<OwnedFd>| {
                    opened.map(|fd| rustix::fs::fstat(fd).expect("open").st_ino).map_err(|e| e.raw_os_error())
                };
                let kernel = id(open_in(root.as_fd(), Path::new(path), flags));
                let steps = id(walk_in(root.as_fd(), Path::new(path), flags));
                assert_eq!(kernel, steps, "{path} {flags:?}");
            }
        }
    }
}
