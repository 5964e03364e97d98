//! Fills a directory so that a failure or a kill never leaves partial content that looks complete.
//!
//! The directory cannot be replaced, because containers may have it mounted. The files are therefore written to a
//! hidden subdirectory, whose name says whether they are complete, and then moved up. Files that a container has
//! written meanwhile are neither replaced nor deleted.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use engine_image::dirfd;
use rustix::fs::{Mode, OFlags, RenameFlags};
use rustix::io::Errno;

const PARTIAL: &str = ".engined-filling";
const COMPLETE: &str = ".engined-filled";

/// Calls `write` with a staging directory, and moves either all or none of the new files into `directory`.
pub(crate) fn fill(
    directory: BorrowedFd<'_>,
    write: impl FnOnce(BorrowedFd<'_>) -> io::Result<()>,
) -> io::Result<()> {
    rustix::fs::mkdirat(directory, PARTIAL, Mode::RWXU)?;
    let written = write(open(directory, PARTIAL)?.as_fd())
        .and_then(|()| Ok(rustix::fs::renameat(directory, PARTIAL, directory, COMPLETE)?));
    let settled = settle(directory);
    written.and(settled)
}

/// Finishes an interrupted [`fill`] if all its files were written, and rolls it back otherwise.
pub(crate) fn settle(directory: BorrowedFd<'_>) -> io::Result<()> {
    if open(directory, PARTIAL).is_ok() {
        dirfd::remove_all(directory, PARTIAL.as_ref())?;
    }
    let complete = match open(directory, COMPLETE) {
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
        opened => opened?,
    };
    for name in dirfd::entries(complete.as_fd())? {
        match rustix::fs::renameat_with(&complete, &name, directory, &name, RenameFlags::NOREPLACE) {
            Err(Errno::EXIST) => {}
            // The name is free, but the file system does not support `NOREPLACE`.
            Err(Errno::INVAL) => rustix::fs::renameat(&complete, &name, directory, &name)?,
            moved => moved?,
        }
    }
    dirfd::remove_all(directory, COMPLETE.as_ref())
}

fn open(directory: BorrowedFd<'_>, name: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(directory, name, flags, Mode::empty())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn a_failure_leaves_nothing() {
        let volume = tempfile::tempdir().unwrap();
        let filled = fill(File::open(volume.path()).unwrap().as_fd(), |staged| {
            rustix::fs::mkdirat(staged, "first", Mode::RWXU)?;
            Err(Errno::NOSPC.into())
        });
        assert_eq!(filled.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(volume.path()).unwrap().count(), 0);
    }

    #[test]
    fn what_a_container_has_written_outlives_an_interrupted_fill() {
        for (staged, expected) in [(PARTIAL, &["a"][..]), (COMPLETE, &["a", "b"])] {
            let volume = tempfile::tempdir().unwrap();
            let at = |name| volume.path().join(name);
            fs::create_dir(at(staged)).unwrap();
            fs::write(at(staged).join("a"), "image").unwrap();
            fs::write(at(staged).join("b"), "image").unwrap();
            fs::write(at("a"), "container").unwrap();
            let directory = File::open(volume.path()).unwrap();
            settle(directory.as_fd()).unwrap();
            assert_eq!(dirfd::entries(directory.as_fd()).unwrap(), expected);
            assert_eq!(fs::read_to_string(at("a")).unwrap(), "container");
        }
    }
}
