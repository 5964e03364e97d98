//! Builds a directory that appears under its final name atomically.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use replace_file::directory_of;

use crate::StoreError;
use crate::file::sync_dir;

/// A directory under construction. Unless it is finished, it is removed when it is dropped.
#[derive(Debug)]
pub struct Draft {
    path: PathBuf,
    target: PathBuf,
    finished: bool,
}

impl Draft {
    /// Creates an empty, private draft beside `target`, and removes the drafts of dead processes. The caller holds the
    /// lock that protects `target`.
    pub fn begin(target: &Path) -> Result<Self, StoreError> {
        let path = replace_file::unique_temporary(target);
        let parent = directory_of(target);
        let failed = |source| StoreError::Write { path: path.clone(), source };
        let make =
            |recursive: bool, dir: &Path| DirBuilder::new().recursive(recursive).mode(0o700).create(dir);
        make(true, parent).map_err(failed)?;
        let name = target.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for entry in fs::read_dir(parent).map_err(failed)?.flatten() {
            if name_of(&entry.file_name().to_string_lossy()) == Some(&name) {
                // Best effort: a leftover draft does not block this one.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        make(false, &path).map_err(failed)?;
        Ok(Self { path, target: target.to_owned(), finished: false })
    }

    /// Returns the draft's temporary path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the draft to its target, replacing any existing directory.
    ///
    /// # Errors
    /// A file system operation failed, in which case nothing has changed.
    pub fn finish(mut self) -> Result<(), StoreError> {
        let failed = |source| StoreError::Write { path: self.target.clone(), source };
        sync_dir(&self.path).map_err(failed)?;
        let old = replace_file::unique_temporary(&self.target);
        let had_old = match fs::rename(&self.target, &old) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(failed(error)),
        };
        if let Err(error) = fs::rename(&self.path, &self.target) {
            if had_old {
                fs::rename(&old, &self.target).map_err(failed)?;
            }
            return Err(failed(error));
        }
        self.finished = true;
        if had_old {
            fs::remove_dir_all(&old).map_err(|source| StoreError::Remove { path: old, source })?;
        }
        sync_dir(directory_of(&self.target)).map_err(failed)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.finished {
            // Best effort: the next draft of this name removes it otherwise.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Extracts `NAME` from a temporary name of the form `.NAME.PID.NUMBER.tmp`. `NAME` may contain dots. Drafts have such
/// names, and so do directories that are being removed.
pub(crate) fn name_of(file: &str) -> Option<&str> {
    let (rest, number) = file.strip_prefix('.')?.strip_suffix(".tmp")?.rsplit_once('.')?;
    let (name, pid) = rest.rsplit_once('.')?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (is_number(number) && is_number(pid)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draft_appears_as_a_whole_or_leaves_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let target = dir.path().join("deep/thing");
        let draft = Draft::begin(&target).expect("begun");
        fs::write(draft.path().join("file"), "old").expect("written");
        assert!(!target.exists());
        drop(draft);
        assert_eq!(fs::read_dir(dir.path().join("deep")).expect("there").count(), 0);
        for text in ["old", "new"] {
            let draft = Draft::begin(&target).expect("begun");
            fs::write(draft.path().join("file"), text).expect("written");
            draft.finish().expect("finished");
            assert_eq!(fs::read_to_string(target.join("file")).expect("there"), text);
            assert_eq!(fs::read_dir(dir.path().join("deep")).expect("there").count(), 1);
        }
    }

    #[test]
    fn what_a_killed_process_left_is_removed_and_nothing_else() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in [".thing.7.0.tmp", ".thing.more.7.0.tmp", "thing.7.0.tmp", ".thing", "other"] {
            fs::create_dir(dir.path().join(name)).expect("made");
        }
        drop(Draft::begin(&dir.path().join("thing")).expect("begun"));
        assert!(!dir.path().join(".thing.7.0.tmp").exists());
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 4);
    }
}
