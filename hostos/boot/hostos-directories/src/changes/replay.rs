//! Replays the workstation's changes through this kernel, as `hostos_api::changes` describes.
//!
//! The tests of `machine-directories` include this file and run it against the real server, so it uses nothing of this
//! crate.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::mpsc::Receiver;

use hostos_api::changes::{Action, Change, FILE, LARGEST};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat, openat2, renameat};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, futimens, mkdirat, mknodat, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, unlinkat};

const DIRECTORY: OFlag = OFlag::O_PATH.union(OFlag::O_DIRECTORY).union(OFlag::O_CLOEXEC);

/// Replays the pending changes now and on each message from `doorbell`, until the sender is dropped. `mount` is the
/// filesystem's root. The calling thread must not use that filesystem for anything else, because the server only
/// pretends to perform this thread's requests.
pub(crate) fn replay(mount: &Path, doorbell: &Receiver<()>) -> io::Result<()> {
    let root = open(mount, DIRECTORY, Mode::empty())?;
    let changes = File::open(mount.join(FILE))?;
    let mut buffer = vec![0; LARGEST];
    loop {
        doorbell.try_iter().for_each(drop);
        let length = changes.read_at(&mut buffer, 0)?;
        if let Some(change) = Change::decode(&buffer[..length]) {
            // The server sees whether the change was applied, and follows up if not.
            let _ = apply(&root, &change);
        } else if length == 0 && doorbell.recv().is_err() {
            return Ok(());
        }
    }
}

fn apply(root: &OwnedFd, change: &Change) -> Result<(), Errno> {
    let (dir, name) = parent(root, &change.path)?;
    let time = TimeSpec::new(0, 0);
    match change.action {
        // An exclusive creation is the one call that never trusts a cached name.
        Action::Revalidate | Action::Create => mknodat(&dir, name, SFlag::S_IFREG, Mode::empty(), 0),
        Action::CreateDirectory => mkdirat(&dir, name, Mode::empty()),
        Action::Remove => unlinkat(&dir, name, UnlinkatFlags::NoRemoveDir),
        Action::RemoveDirectory => unlinkat(&dir, name, UnlinkatFlags::RemoveDir),
        Action::Rename => {
            let (new_dir, new_name) = parent(root, &change.to)?;
            renameat(&dir, name, &new_dir, new_name)
        }
        Action::Modify | Action::Write | Action::Close => {
            let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
            let open = |access| openat(&dir, name, flags | access, Mode::empty());
            let access = if change.action == Action::Modify { OFlag::O_RDONLY } else { OFlag::O_WRONLY };
            // A running program cannot be opened for writing.
            let file = open(access).or_else(|_| open(OFlag::O_RDONLY))?;
            if change.action == Action::Close {
                return Ok(());
            }
            // The kernel reports a new modification time alone as IN_MODIFY, and both times as IN_ATTRIB.
            futimens(&file, &TimeSpec::UTIME_OMIT, &time)
        }
        Action::Attributes => utimensat(&dir, name, &time, &time, UtimensatFlags::NoFollowSymlink),
        _ => Err(Errno::ENOSYS),
    }
}

/// Opens the parent directory of `path` without following symbolic links or crossing mounts. Either could lead out of
/// the shared filesystem, and outside it the replayed calls would change real files.
fn parent<'a>(root: &OwnedFd, path: &'a Path) -> Result<(OwnedFd, &'a OsStr), Errno> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
    let inside =
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    Ok((openat2(root, parent, OpenHow::new().flags(DIRECTORY).resolve(inside))?, name))
}
