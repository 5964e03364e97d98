//! Deletes directory trees of any depth. This replaces `std::fs::remove_dir_all`, which uses a stack frame and a
//! descriptor per level. With that function, a container could crash the engine by nesting directories.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::dirfd::entries;

/// A directory that is being emptied.
struct Level {
    name: OsString,
    /// The directory's device and inode.
    identity: (u64, u64),
    remaining: Vec<OsString>,
}

/// Deletes a path and everything below it, never following a link. A missing path is not an error.
pub fn remove_tree(path: impl AsRef<Path>) -> io::Result<()> {
    remove_all(rustix::fs::CWD, path.as_ref().as_os_str())
}

/// Deletes an entry and everything below it, never following a link.
pub fn remove_all(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    remove_with(parent, name, unlink)
}

/// Deletes an entry and everything below it, but fails at a mount point. The explicit check is needed because the
/// kernel protects only mount points in the caller's namespace, and would detach a container's mount.
pub(crate) fn remove_unless_mounted(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    remove_with(parent, name, |parent, name| {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match rustix::fs::openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_XDEV) {
            Err(Errno::XDEV) => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!(
                    "device or resource busy: {name:?} is a mount point; change the mount's source instead"
                ),
            )),
            _ => unlink(parent, name),
        }
    })
}

fn remove_with(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    unlink: fn(BorrowedFd<'_>, &OsStr) -> io::Result<bool>,
) -> io::Result<()> {
    if unlink(parent, name)? {
        return Ok(());
    }
    // Only the innermost directory is kept open. Its parent is reopened through `..`.
    let (mut directory, mut level) = enter(parent, name.to_owned())?;
    let mut above = Vec::new();
    loop {
        if let Some(name) = level.remaining.pop() {
            if !unlink(directory.as_fd(), &name)? {
                above.push(level);
                (directory, level) = enter(directory.as_fd(), name)?;
            }
            continue;
        }
        let Some(outer) = above.pop() else { return remove_empty(parent, &level.name) };
        directory = open(directory.as_fd(), OsStr::new(".."))?;
        if identity(&directory)? != outer.identity {
            return Err(io::Error::other("a directory was moved while it was being deleted"));
        }
        remove_empty(directory.as_fd(), &level.name)?;
        level = outer;
    }
}

/// Unlinks an entry. Returns false if the entry is a directory.
fn unlink(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<bool> {
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR | Errno::PERM) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn remove_empty(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    match rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn enter(parent: BorrowedFd<'_>, name: OsString) -> io::Result<(OwnedFd, Level)> {
    let directory = open(parent, &name)?;
    let level = Level { name, identity: identity(&directory)?, remaining: entries(directory.as_fd())? };
    Ok((directory, level))
}

fn open(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(parent, name, flags, Mode::empty())?)
}

fn identity(directory: &OwnedFd) -> io::Result<(u64, u64)> {
    let stat = rustix::fs::fstat(directory)?;
    Ok((stat.st_dev, stat.st_ino))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::archive::{PackMode, Writer, pack, tree_size};

    #[test]
    fn a_tree_of_any_depth_is_measured_refused_and_deleted() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let tree = dir.path().join("tree");
        fs::create_dir(&tree)?;
        fs::write(tree.join("file"), "12345")?;
        let root = OwnedFd::from(fs::File::open(&tree)?);
        let mut deepest = root.try_clone()?;
        for _ in 0..2000 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU)?;
            deepest = open(deepest.as_fd(), OsStr::new("d"))?;
        }
        rustix::fs::symlinkat(dir.path(), &deepest, "link")?;
        // While the deepest directory is open, each `rmdir` of an ancestor would walk the kernel's dentry cache all the
        // way down.
        drop(deepest);
        fs::write(dir.path().join("beside"), "")?;

        assert_eq!(tree_size(root.as_fd())?, 5);
        let packed = pack(root.as_fd(), PackMode::Layer, &mut Writer::new(io::sink()));
        assert!(packed.is_err_and(|error| error.to_string().contains("more than 512 levels")));
        // This stack would overflow if the removal recursed for each level.
        let small_stack = std::thread::Builder::new().stack_size(64 << 10);
        let path = tree.clone();
        small_stack.spawn(|| remove_tree(path))?.join().expect("no panic")?;
        assert!(!tree.exists() && dir.path().join("beside").exists());
        remove_tree(&tree)
    }
}
