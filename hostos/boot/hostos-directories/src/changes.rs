//! Makes programs on the machine notice what changed on the workstation. The kernel notifies programs only of changes
//! that pass through the kernel itself. Over virtiofs, each change is therefore replayed. Over a serial port, the file
//! is given a special modification time, which the server ignores.

mod replay;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use hostos_api::directories::NOTICE_TIME;
use nix::fcntl::AT_FDCWD;
use nix::libc::UTIME_OMIT;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
pub(crate) use replay::replay;

/// The maximum number of queued changes.
const QUEUE: usize = 4096;
/// How long the kernel may cache the absence of a name.
const FORGOTTEN: Duration = Duration::from_millis(1100);

/// Starts a thread that notifies the kernel of changed paths below the mount `target`. The thread runs until the
/// returned sender is dropped. Notifying the kernel from the FUSE relay thread would cause a deadlock.
pub(crate) fn follow(target: &str) -> SyncSender<PathBuf> {
    let (sender, changes) = sync_channel::<PathBuf>(QUEUE);
    let target = PathBuf::from(target);
    let pass_on = move || {
        for path in changes {
            let path = target.join(path);
            if touch(&path) == Err(ErrorKind::NotFound) {
                thread::sleep(FORGOTTEN);
                // An error is ignored, because the file may really have been deleted by now.
                let _ = touch(&path);
            }
        }
    };
    // If the thread cannot be started, files are still served.
    let _ = thread::Builder::new().name("changes".into()).spawn(pass_on);
    sender
}

fn touch(path: &Path) -> Result<(), ErrorKind> {
    let (seconds, nanoseconds) = NOTICE_TIME;
    let old = TimeSpec::new(0, UTIME_OMIT);
    let new = TimeSpec::new(seconds, i64::from(nanoseconds));
    utimensat(AT_FDCWD, path, &old, &new, UtimensatFlags::NoFollowSymlink)
        .map_err(|error| std::io::Error::from(error).kind())
}
