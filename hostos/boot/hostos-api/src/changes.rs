//! How a machine learns of changes that are made on the workstation in a directory shared over virtiofs.
//!
//! virtiofs has no notifications. So a thread on the machine reads one [`Change`] at a time from [`FILE`] and makes the
//! system call that would have caused it. The server recognises that thread by the id in its requests, and answers them
//! without changing any file. The machine's kernel thereby updates its caches and sends the right inotify events.
//! Each read reports that the previous change was replayed; an empty one means that none is waiting.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

/// An unlisted file in the root of the filesystem, beside the shares.
pub const FILE: &str = "changes";

/// No encoded change is longer: two paths and the action.
pub const LARGEST: usize = 2 * 4096;

/// The system call to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Look the name up again, without an event.
    Revalidate = 0,
    /// `mknod`.
    Create = 1,
    /// `mkdir`.
    CreateDirectory = 2,
    /// `unlink`.
    Remove = 3,
    /// `rmdir`.
    RemoveDirectory = 4,
    /// `rename`.
    Rename = 5,
    /// Drop the cached content, with `IN_MODIFY`.
    Modify = 6,
    /// The same with `IN_MODIFY` and `IN_CLOSE_WRITE`.
    Write = 7,
    /// The same with `IN_CLOSE_WRITE`.
    Close = 8,
    /// Fetch the attributes, with `IN_ATTRIB`.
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
    /// What to do.
    pub action: Action,
    /// With which file.
    pub path: PathBuf,
    /// The new name of a rename; otherwise empty.
    pub to: PathBuf,
}

impl Change {
    /// The action's number, the path, a zero and the new name. Not JSON: file names need not be UTF-8.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[self.action as u8], self.path.as_os_str().as_bytes(), &[0], self.to.as_os_str().as_bytes()]
            .concat()
    }

    /// Nothing for an action of a newer release.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (number, paths) = bytes.split_first()?;
        let action = Action::ALL.into_iter().find(|action| *action as u8 == *number)?;
        let mut paths = paths.split(|byte| *byte == 0).map(|path| PathBuf::from(OsStr::from_bytes(path)));
        Some(Self { action, path: paths.next()?, to: paths.next()? })
    }
}
