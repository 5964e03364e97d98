//! The policy of a share: its path on the workstation, whether it is writable, and what is hidden in it.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, open, openat2};

use crate::object::{Identity, Stat};

#[derive(Debug)]
pub(crate) struct Export {
    pub(crate) number: u32,
    /// The share's canonical path. A symbolic link in this path is never followed, since the machine might create one
    /// through another share.
    pub(crate) source: PathBuf,
    pub(crate) is_read_only: bool,
    /// The paths of the hidden directories. Matching by path also hides a directory that is created while the machine
    /// runs.
    hidden_paths: Vec<PathBuf>,
    /// The identities of the hidden directories. Matching by identity also hides a directory that is moved or mounted
    /// elsewhere.
    hidden: Vec<Identity>,
}

impl Export {
    /// Creates an export. An entry of `hidden` that contains `source` is ignored, since the user explicitly asked to
    /// share `source`.
    pub(crate) fn new(number: u32, source: &Path, is_read_only: bool, hidden: &[PathBuf]) -> Self {
        let mut hidden_paths: Vec<_> = hidden.iter().flat_map(|path| spellings(path)).collect();
        hidden_paths.retain(|path| !source.starts_with(path));
        hidden_paths.dedup();
        let identity = |path: &PathBuf| {
            let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
            Some(Stat::of(&file).ok()?.identity)
        };
        let hidden = hidden_paths.iter().filter_map(identity).collect();
        Self { number, source: source.to_owned(), is_read_only, hidden_paths, hidden }
    }

    pub(crate) fn hides_path(&self, path: &Path) -> bool {
        self.hidden_paths.iter().any(|hidden| path.starts_with(hidden))
    }

    pub(crate) fn hides(&self, identity: Identity) -> bool {
        self.hidden.contains(&identity)
    }

    /// Returns whether this path is a hidden directory or an ancestor of a hidden directory. Moving or replacing such a
    /// path would expose the hidden directory.
    pub(crate) fn leads_to_hidden(&self, path: &Path) -> bool {
        self.hidden_paths.iter().any(|hidden| hidden.starts_with(path))
    }

    /// Opens a share's source or its parent directory, without following any symbolic link.
    pub(crate) fn open(path: &Path) -> rustix::io::Result<OwnedFd> {
        openat2(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS)
    }
}

/// Returns the different spellings of a path. Each prefix of the path that exists on disk gives one spelling, in which
/// the symbolic links of that prefix are resolved.
fn spellings(path: &Path) -> Vec<PathBuf> {
    let resolve = |start: &Path| {
        Some(
            start
                .canonicalize()
                .ok()?
                .components()
                .chain(path.strip_prefix(start).ok()?.components())
                .collect(),
        )
    };
    path.ancestors().filter_map(resolve).collect()
}
