//! How a machine learns of changes that are made on the workstation in a directory shared over virtiofs.
//!
//! virtiofs has no notifications. So a thread on the machine reads one [`Change`] at a time from [`FILE`] and makes the
//! system call that would have caused that change. The server recognises that thread by the id in its requests, and
//! answers those requests without changing any file. The machine's kernel thereby updates its caches and sends the
//! right inotify events. Each read also acknowledges that the previous change was replayed. An empty read means that no
//! change is waiting.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

/// The name of the file from which changes are read. It is in the root of the filesystem, beside the shares, but does
/// not appear in directory listings.
pub const FILE: &str = "changes";

/// The maximum size of an encoded change: two paths and the action.
pub const LARGEST: usize = 2 * 4096;

/// The system call to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Look the name up again, without an event.
    Revalidate = 0,
    /// Create a file with `mknod`.
    Create = 1,
    /// Create a directory with `mkdir`.
    CreateDirectory = 2,
    /// Remove a file with `unlink`.
    Remove = 3,
    /// Remove a directory with `rmdir`.
    RemoveDirectory = 4,
    /// Move a file or directory with `rename`.
    Rename = 5,
    /// Drop the cached content, and raise `IN_MODIFY`.
    Modify = 6,
    /// Drop the cached content, and raise `IN_MODIFY` and `IN_CLOSE_WRITE`.
    Write = 7,
    /// Drop the cached content, and raise `IN_CLOSE_WRITE`.
    Close = 8,
    /// Fetch the attributes, and raise `IN_ATTRIB`.
    Attributes = 9,
}

impl Action {
    const ALL: [Self; 10] = [
        Self::Revalidate,
        Self::Create,
        Self::CreateDirectory,
        Self::Remove,
        Self::RemoveDirectory,
        Self::Rename,
        Self::Modify,
        Self::Write,
        Self::Close,
        Self::Attributes,
    ];
}

/// One change. Paths are relative to the root of the filesystem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The system call that replays the change.
    pub action: Action,
    /// The file that changed.
    pub path: PathBuf,
    /// The new path if the change is a rename. It is empty for other changes.
    pub to: PathBuf,
}

impl Change {
    /// Encodes the change as the action's number, the path, a NUL byte and the new name. JSON is not used because file
    /// names need not be UTF-8.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[self.action as u8], self.path.as_os_str().as_bytes(), &[0], self.to.as_os_str().as_bytes()]
            .concat()
    }

    /// Decodes a change. Returns `None` for an action that only a newer release knows.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, paths) = bytes.split_first()?;
        let action = Action::ALL.into_iter().find(|action| *action as u8 == *number)?;
        let mut paths = paths.split(|byte| *byte == 0).map(|path| PathBuf::from(OsStr::from_bytes(path)));
        Some(Self { action, path: paths.next()?, to: paths.next()? })
    }
}
