//! Measures the size of a tree, counting hard-linked files once.

use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};

/// Sums the sizes of all non-directory entries below an open directory, to a depth of 512 levels.
pub fn tree_size(root: BorrowedFd<'_>) -> io::Result<u64> {
    let mut sum = 0;
    visit_below(root, 0, &mut HashSet::new(), &mut |stat| {
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            sum += u64::try_from(stat.st_size).unwrap_or(0);
        }
    })?;
    Ok(sum)
}

/// Returns the disk space in bytes and the number of inodes used by the contents of an open directory. Both are counted
/// as in `du`.
pub fn disk_usage(root: BorrowedFd<'_>) -> io::Result<(u64, u64)> {
    let mut bytes = 0;
    let mut inodes = 0;
    visit_below(root, 0, &mut HashSet::new(), &mut |stat| {
        bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
        inodes += 1;
    })?;
    Ok((bytes, inodes))
}

fn visit_below(
    directory: BorrowedFd<'_>,
    depth: usize,
    seen: &mut HashSet<(u64, u64)>,
    visit: &mut dyn FnMut(&Stat),
) -> io::Result<()> {
    if depth > crate::dirfd::MAX_DEPTH {
        return Ok(());
    }
    for name in crate::dirfd::entries(directory)? {
        let stat = match rustix::fs::statat(directory, &name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            // A container may be deleting meanwhile.
            Err(rustix::io::Errno::NOENT) => continue,
            Err(error) => return Err(error.into()),
        };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            visit(&stat);
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(directory, &name, flags, Mode::empty()) {
                Ok(child) => visit_below(child.as_fd(), depth + 1, seen, visit)?,
                Err(rustix::io::Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        } else if stat.st_nlink < 2 || seen.insert((stat.st_dev, stat.st_ino)) {
            visit(&stat);
        }
    }
    Ok(())
}
