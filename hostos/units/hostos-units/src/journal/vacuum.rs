//! Deletes old journal files on request. The newest file is always kept, because it is being written.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use super::writer::files;

/// Limits on the journal files to keep.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) bytes: Option<u64>,
    pub(crate) age: Option<Duration>,
    pub(crate) files: Option<usize>,
}

impl Retention {
    /// Deletes the files that exceed the limits, and returns the number of bytes freed.
    pub(crate) fn apply(&self, dir: &Path) -> io::Result<u64> {
        let all: Vec<_> =
            files(dir).into_iter().filter_map(|(_, path)| Some((path.metadata().ok()?, path))).collect();
        let total: u64 = all.iter().map(|(file, _)| file.len()).sum();
        let mut freed = 0;
        for (index, (file, path)) in all.iter().enumerate().take(all.len().saturating_sub(1)) {
            let age = file.modified()?.elapsed().unwrap_or_default();
            let is_excess = self.bytes.is_some_and(|limit| total - freed > limit)
                || self.age.is_some_and(|limit| age > limit)
                || self.files.is_some_and(|limit| all.len() - index > limit);
            if !is_excess {
                break;
            }
            let failed = |error| io::Error::other(format!("cannot delete {}: {error}", path.display()));
            fs::remove_file(path).map_err(failed)?;
            freed += file.len();
        }
        Ok(freed)
    }
}
