//! Writes JSON state files atomically, so that a crash or power cut leaves them complete or absent.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use replace_file::Durability;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The kind of failure that a write must survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survive {
    /// The write survives a power cut, because both the file and its directory entry are synced.
    PowerCut,
    /// The write survives a crash of the engine, because the new file replaces the old file atomically.
    Crash,
}

/// Replaces the file at `path`.
pub fn write<T: Serialize>(path: &Path, value: &T, survive: Survive) -> io::Result<()> {
    let durability = match survive {
        Survive::PowerCut => Durability::Synced,
        Survive::Crash => Durability::Unsynced,
    };
    replace_file::replace(path, serde_json::to_vec(value)?, 0o666, durability)
}

/// Replaces several files in `dir` so that they survive a power cut. The files are synced together, which takes only
/// slightly longer than syncing one file.
pub fn write_all<T: Serialize>(dir: &Path, values: &[(String, T)]) -> io::Result<()> {
    let temporary = |name: &str| dir.join(name).with_extension("new");
    let mut files = Vec::new();
    for (name, value) in values {
        let mut file = File::create(temporary(name))?;
        file.write_all(&serde_json::to_vec(value)?)?;
        files.push(file);
    }
    sync_together(files)?;
    for (name, _) in values {
        std::fs::rename(temporary(name), dir.join(name))?;
    }
    File::open(dir)?.sync_all()
}

/// Writes a new file that survives a power cut, together with its dependencies. The paths in `before` are synced before
/// the file gets its name. `directories` are synced afterwards, along with the file's own directory.
///
/// The syncs run concurrently, so that they can share one flush of the disk's cache.
pub fn write_new<T: Serialize>(
    path: &Path,
    value: &T,
    before: &[PathBuf],
    directories: &[&Path],
) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    let mut files = vec![file];
    for path in before {
        files.push(File::open(path)?);
    }
    sync_together(files)?;
    std::fs::rename(&temporary, path)?;
    let own = path.parent().unwrap_or(Path::new("/"));
    let directories = [own].iter().chain(directories).map(File::open).collect::<io::Result<Vec<_>>>()?;
    sync_together(directories)
}

/// Syncs files concurrently on the runtime's spare threads. Starting new threads would take as long as the syncs.
fn sync_together(files: Vec<File>) -> io::Result<()> {
    let count = files.len();
    let left = Arc::new(Mutex::new(files));
    let (done, results) = std::sync::mpsc::channel();
    let work = move || {
        let next = || left.lock().expect("no code panics holding it").pop();
        while let Some(file) = next() {
            // The caller does not wait beyond the first failure.
            let _ = done.send(file.sync_all());
        }
    };
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        (1..count).for_each(|_| drop(runtime.spawn_blocking(work.clone())));
    }
    work();
    results.iter().take(count).collect()
}

/// Waits until all writes to the file system of `dir` are on disk. Returns after `limit` at the latest, while the sync
/// continues in the background.
pub fn sync_filesystem(dir: &Path, limit: Duration) {
    let (done, synced) = std::sync::mpsc::channel();
    let path = dir.to_owned();
    let sync = move || {
        let result = File::open(&path).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "could not sync a file system");
        }
        // The caller may have stopped waiting.
        let _ = done.send(());
    };
    if std::thread::Builder::new().name("sync".into()).spawn(sync).is_ok() {
        // Return whether or not the sync finishes in time.
        let _ = synced.recv_timeout(limit);
    }
}

/// Reads a JSON file. Returns `None` if the file does not exist.
pub fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_and_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.json");
        assert_eq!(read::<Vec<u8>>(&path).unwrap(), None);
        write(&path, &vec![1, 2], Survive::PowerCut).unwrap();
        write(&path, &vec![3], Survive::Crash).unwrap();
        assert_eq!(read::<Vec<u8>>(&path).unwrap(), Some(vec![3]));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn many_are_written_as_one() {
        let dir = tempfile::tempdir().unwrap();
        for round in [1, 2] {
            write_all(dir.path(), &[("a.json".into(), round), ("b.json".into(), -round)]).unwrap();
            assert_eq!(read::<i32>(&dir.path().join("a.json")).unwrap(), Some(round));
            assert_eq!(read::<i32>(&dir.path().join("b.json")).unwrap(), Some(-round));
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn what_a_new_file_relies_on_must_be_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.json");
        let other = dir.path().join("other");
        let missing = write_new(&path, &1, std::slice::from_ref(&other), &[]).unwrap_err();
        assert_eq!((missing.kind(), path.exists()), (io::ErrorKind::NotFound, false));
        std::fs::write(&other, "").unwrap();
        write_new(&path, &1, &[other], &[dir.path()]).unwrap();
        assert_eq!(read::<u8>(&path).unwrap(), Some(1));
    }
}
