//! How much a tree holds, counting each file once however many names it has.

use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

/// Sum of the sizes of everything but directories below an opened directory, down to 512 levels.
pub fn tree_size(root: BorrowedFd<'_>) -> io::Result<u64> {
    let mut seen = HashSet::new();
    size_below(root, 0, &mut seen)
}

fn size_below(directory: BorrowedFd<'_>, depth: usize, seen: &mut HashSet<(u64, u64)>) -> io::Result<u64> {
    if depth > crate::dirfd::MAX_DEPTH {
        return Ok(0);
    }
    let mut sum = 0;
    for name in crate::dirfd::entries(directory)? {
        let stat = match rustix::fs::statat(directory, &name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            // A container may be deleting meanwhile.
            Err(rustix::io::Errno::NOENT) => continue,
            Err(error) => return Err(error.into()),
        };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(directory, &name, flags, Mode::empty()) {
                Ok(child) => sum += size_below(child.as_fd(), depth + 1, seen)?,
                Err(rustix::io::Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        } else if stat.st_nlink < 2 || seen.insert((stat.st_dev, stat.st_ino)) {
            sum += u64::try_from(stat.st_size).unwrap_or(0);
        }
    }
    Ok(sum)
}
