//! Detects storage faults that reads do not reveal, and reports them in health checks and the log.

use std::{
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use kv_config::Config;

use crate::Core;

/// The directories in which the member holds files open.
pub(crate) struct Directories {
    state: Directory,
    log: Directory,
}

impl Directories {
    pub(crate) fn of(config: &Config) -> Self {
        let member = config.data_dir.join("member");
        let log = config.wal_dir.clone().unwrap_or_else(|| member.join("wal"));
        Self { state: Directory::new(member.join("state"), "redb"), log: Directory::new(log, "wal") }
    }
}

struct Directory {
    path: PathBuf,
    /// The directory's device and inode numbers when the member started.
    identity: Option<(u64, u64)>,
    /// The extension of a file that the directory must always contain.
    extension: &'static str,
}

impl Directory {
    fn new(path: PathBuf, extension: &'static str) -> Self {
        Self { identity: identity(&path).ok(), path, extension }
    }

    /// Returns whether the directory or its files were removed or replaced. Unrelated errors, such as too many open
    /// files, do not count.
    fn is_lost(&self) -> bool {
        self.is_intact().map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |is_intact| !is_intact)
    }

    fn is_intact(&self) -> io::Result<bool> {
        for entry in self.path.read_dir()? {
            if entry?.path().extension().is_some_and(|it| it == self.extension) {
                return Ok(Some(identity(&self.path)?) == self.identity);
            }
        }
        Ok(false)
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|it| (it.dev(), it.ino()))
}

impl Core {
    /// Describes why writes do not reach the disk, with a remedy.
    pub fn sync_problem(&self) -> Option<String> {
        let Directories { state, log } = &self.directories;
        if let Some(waited) = self.node.disk_hung_for() {
            return Some(format!(
                "a write to `{}` or `{}` has been waiting for {} s; check the disk, or stop and replace the member",
                log.path.display(),
                state.path.display(),
                waited.as_secs()
            ));
        }
        if let Some(lost) = [state, log].into_iter().find(|directory| directory.is_lost()) {
            return Some(format!(
                "`{}` was deleted, emptied or replaced, so this member loses data when it stops; run \
                 `kvctl snapshot save` now",
                lost.path.display()
            ));
        }
        let seconds = self.node.commit_hung_for()?.as_secs();
        Some(format!("no quorum has stored a write for {seconds} s; check the other members' disks"))
    }
}
