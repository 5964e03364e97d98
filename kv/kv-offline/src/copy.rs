//! Reads a member's state from copies of its files, which works even while the member is running.
//!
//! redb never overwrites a page of its last commit before the next commit, and every commit changes the file's first
//! page. A copy is therefore consistent if the first page did not change during copying. The log is copied afterwards
//! and supplies the later changes.

use std::{
    fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use kv_core::View;
use kv_raft::{LogStore, Machine, Mode};
use kv_store::RedbStore;
use kv_wal::{RealDisk, Wal};
use tempfile::TempDir;

const ATTEMPTS: usize = 5;
const CACHE_BYTES: usize = 16 << 20;

/// Why a data directory could not be read.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// There is no format file to read.
    #[error("`{}` is not a readable data directory of kvd", .0.display())]
    NoMember(PathBuf, #[source] io::Error),
    /// A newer release wrote the data directory.
    #[error("the data in `{}` has format {}: use a newer kvctl", .0.display(), .1)]
    NewerFormat(PathBuf, String),
    /// The member's files are damaged, or change too fast to be copied.
    #[error("could not copy the data in `{}`", .0.display())]
    Copy(PathBuf, #[source] io::Error),
}

/// A member's state with all log entries applied. Dropping it deletes the copied files.
pub struct StateCopy {
    view: View,
    _files: TempDir,
}

impl StateCopy {
    /// Copies a member's files into a new directory below `scratch`, and opens them.
    ///
    /// # Errors
    /// See [`CopyError`].
    pub fn take(data_dir: &Path, wal_dir: Option<&Path>, scratch: &Path) -> Result<Self, CopyError> {
        let format =
            crate::unknown_format(data_dir).map_err(|error| CopyError::NoMember(data_dir.into(), error))?;
        if let Some(found) = format {
            return Err(CopyError::NewerFormat(data_dir.into(), found));
        }
        let wal_dir = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        let attempt = || Self::attempt(&data_dir.join("member/state/state.redb"), &wal_dir, scratch);
        (1..ATTEMPTS)
            .fold(attempt(), |last, _| last.or_else(|_| attempt()))
            .map_err(|error| CopyError::Copy(data_dir.into(), error))
    }

    /// Returns a view of the copied state.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    fn attempt(state: &Path, wal_dir: &Path, scratch: &Path) -> io::Result<Self> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let files = tempfile::Builder::new().permissions(private).tempdir_in(scratch)?;
        let before = first_page(state)?;
        fs::copy(state, files.path().join("state.redb"))?;
        if first_page(state)? != before {
            return Err(io::Error::other("the member is too busy: stop it, or use `snapshot save`"));
        }
        let copied_wal = files.path().join("wal");
        let disk = RealDisk::new(&copied_wal)?;
        for entry in fs::read_dir(wal_dir)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                fs::copy(entry.path(), copied_wal.join(entry.file_name()))?;
            }
        }
        let wal = Wal::open(Arc::new(disk), kv_wal::Options::default()).map_err(io::Error::other)?;
        let log = LogStore::open(wal, Mode::Inline)?;
        if log.is_empty() {
            return Err(io::Error::other("its log is empty: name the member's --wal-dir"));
        }
        let store = RedbStore::open(files.path(), CACHE_BYTES).map_err(io::Error::other)?;
        Ok(Self { view: Machine::open(Arc::new(store))?.replay(&log)?, _files: files })
    }
}

fn first_page(path: &Path) -> io::Result<[u8; 4096]> {
    let mut page = [0; 4096];
    fs::File::open(path)?.read_exact_at(&mut page, 0)?;
    Ok(page)
}
