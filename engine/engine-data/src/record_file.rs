//! Stores a container's record on disk. The file is replaced at each state change, usually without waiting for a sync.
//!
//! If a file is replaced without a sync, a power cut can leave it empty. The last synced version is therefore kept
//! until the new version is synced, which happens in the background soon after each change. Once a container's creation
//! has been acknowledged, the container always survives a power cut, and loses at most its latest state changes.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use crate::durable::{self, Survive};

const NAME: &str = "container.json";
/// The file with the last synced version, which exists while the current version is unsynced.
const SYNCED: &str = "container.synced.json";
/// The delay between a change to the record and its sync. If a container starts and quickly exits, the delay lets one
/// sync cover both changes.
const DELAY: Duration = Duration::from_millis(500);
/// Serialises background syncs, because each one flushes the disk's cache.
static BACKGROUND: Semaphore = Semaphore::const_new(1);

/// The record file of one container.
#[derive(Debug)]
pub struct RecordFile {
    dir: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Counts the versions written.
    version: u64,
    /// The latest version that is known to be on disk, in either the record file or its synced copy.
    synced: u64,
    /// Whether a background sync is scheduled.
    queued: bool,
}

impl RecordFile {
    /// Creates the handle for the record in a container's directory, without any I/O.
    pub fn new(dir: PathBuf) -> RecordFile {
        RecordFile { dir, state: Arc::default() }
    }

    /// Reads the record in a container's directory. Returns `None` if the container was never fully created or is being
    /// removed.
    pub fn read<T: DeserializeOwned>(dir: &Path) -> io::Result<Option<T>> {
        match durable::read(&dir.join(NAME)) {
            Err(error) => match durable::read(&dir.join(SYNCED)) {
                Ok(Some(record)) => Ok(Some(record)),
                // The fallback copy is unusable too. Report the main file's error, which is more useful.
                _ => Err(error),
            },
            read => read,
        }
    }

    /// Writes the record for the first time, and syncs it together with the files in `relies_on`.
    pub fn create<T: Serialize>(&self, record: &T, relies_on: &[PathBuf], parent: &Path) -> io::Result<()> {
        let mut state = self.state();
        durable::write_new(&self.dir.join(NAME), record, relies_on, &[parent])?;
        state.version += 1;
        state.synced = state.version;
        Ok(())
    }

    /// Replaces the record. With [`Survive::Crash`], returns before the new version is synced, and syncs it in the
    /// background.
    pub fn write<T: Serialize>(&self, record: &T, survive: Survive) -> io::Result<()> {
        let mut state = self.state();
        let path = self.dir.join(NAME);
        if survive == Survive::Crash && state.synced == state.version && state.version > 0 {
            // Keep the synced version as a hard link, because an unsynced version is about to replace the main file.
            let aside = self.dir.join(SYNCED);
            match std::fs::remove_file(&aside) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => std::fs::hard_link(&path, &aside)?,
            }
        }
        durable::write(&path, record, survive)?;
        state.version += 1;
        match survive {
            Survive::PowerCut => state.synced = state.version,
            Survive::Crash => self.sync_soon(&mut state),
        }
        Ok(())
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect("no code panics holding it")
    }

    /// Schedules a background sync. If the runtime shuts down first, the write is left to the kernel's writeback.
    fn sync_soon(&self, state: &mut State) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        if std::mem::replace(&mut state.queued, true) {
            return;
        }
        let dir = self.dir.clone();
        let state = self.state.clone();
        runtime.spawn(async move {
            tokio::time::sleep(DELAY).await;
            let _turn = BACKGROUND.acquire().await;
            // The task can fail only by panicking, and a panic has already been printed.
            let _ = tokio::task::spawn_blocking(move || sync(&dir, &state)).await;
        });
    }
}

fn sync(dir: &Path, state: &Mutex<State>) {
    let state = || state.lock().expect("no code panics holding it");
    let (opened, version) = {
        let mut state = state();
        state.queued = false;
        (File::open(dir.join(NAME)), state.version)
    };
    let synced = opened.and_then(|file| file.sync_all()).and_then(|()| File::open(dir)?.sync_all());
    match synced {
        Ok(()) => {
            let mut state = state();
            // If a newer version was written meanwhile, the file that was just synced is gone, so the sync does not
            // count.
            if state.version == version {
                state.synced = version;
            }
        }
        // The container was removed meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(path = %dir.display(), %error, "could not sync a container's record"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a power cut right after the record was replaced.
    fn cut_power(dir: &Path) {
        std::fs::write(dir.join(NAME), "").unwrap();
    }

    #[test]
    fn a_power_cut_costs_the_last_changes_and_no_more() {
        let dir = tempfile::tempdir().unwrap();
        let read = || RecordFile::read::<u32>(dir.path());
        let file = RecordFile::new(dir.path().to_owned());
        assert_eq!(read().unwrap(), None);
        file.create(&1, &[], dir.path()).unwrap();
        file.write(&2, Survive::Crash).unwrap();
        file.write(&3, Survive::Crash).unwrap();
        assert_eq!(read().unwrap(), Some(3));
        cut_power(dir.path());
        assert_eq!(read().unwrap(), Some(1));
        file.write(&4, Survive::Crash).unwrap();
        sync(dir.path(), &file.state);
        file.write(&5, Survive::Crash).unwrap();
        cut_power(dir.path());
        assert_eq!(read().unwrap(), Some(4));
    }

    #[test]
    fn a_file_that_is_gone_stays_gone() {
        let dir = tempfile::tempdir().unwrap();
        let file = RecordFile::new(dir.path().to_owned());
        file.create(&1, &[], dir.path()).unwrap();
        file.write(&2, Survive::Crash).unwrap();
        std::fs::remove_file(dir.path().join(NAME)).unwrap();
        assert_eq!(RecordFile::read::<u32>(dir.path()).unwrap(), None);
    }
}
