//! Records which volume copies have not finished, so that a later run never mistakes a partial copy for a complete one.
//!
//! Each copy has a random id, which is set as a label on the new volume. While the copy is unfinished, a file named
//! after that id exists in the machine's directory. A marker inside the engine would not be reliable, because `docker
//! system prune` could remove it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use machine_control::failure::Failure;
use uuid::Uuid;

/// The volume label whose value is the id of the copy that created the volume.
pub(super) const LABEL: &str = "rmachine.migration";

/// The journal of one machine. Only one process at a time can have it open.
pub(super) struct Journal {
    dir: PathBuf,
    /// The open directory, which holds the lock.
    _lock: File,
}

impl Journal {
    pub(super) fn open(machine_dir: &Path) -> Result<Self, Failure> {
        let dir = machine_dir.join("migrations");
        let lock = fs::create_dir_all(&dir)
            .and_then(|()| File::open(&dir))
            .map_err(|error| unusable(&dir, &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { dir, _lock: lock }),
            Err(TryLockError::WouldBlock) => {
                Err(Failure::new("another `rmachine migrate` is copying to this machine")
                    .hint("wait until it has ended"))
            }
            Err(TryLockError::Error(error)) => Err(unusable(&dir, &error)),
        }
    }

    /// Records the start of a copy, and returns its id.
    pub(super) fn begin(&self) -> Result<String, Failure> {
        let id = Uuid::new_v4().to_string();
        machine_store::write_atomic(&self.dir.join(&id), b"", 0o600)?;
        Ok(id)
    }

    /// Records that a copy is complete, or that its volume was removed.
    pub(super) fn end(&self, id: &str) -> Result<(), Failure> {
        fs::remove_file(self.dir.join(id)).map_err(|error| unusable(&self.dir, &error))
    }

    /// Returns the ids of the copies that have begun and not ended.
    pub(super) fn unfinished(&self) -> Result<Vec<String>, Failure> {
        let list = || -> io::Result<Vec<String>> {
            fs::read_dir(&self.dir)?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        };
        list().map_err(|error| unusable(&self.dir, &error))
    }
}

fn unusable(dir: &Path, error: &io::Error) -> Failure {
    Failure::because(format!("could not use {}", dir.display()), error)
}

#[test]
fn an_unfinished_copy_outlives_its_run() {
    let machine = tempfile::tempdir().unwrap();
    let journal = Journal::open(machine.path()).unwrap();
    assert!(Journal::open(machine.path()).is_err());
    let interrupted = journal.begin().unwrap();
    journal.end(&journal.begin().unwrap()).unwrap();
    let later = Journal { dir: journal.dir.clone(), _lock: tempfile::tempfile().unwrap() };
    assert_eq!(later.unfinished().unwrap(), [interrupted]);
}
