//! Snapshots of a machine. Each is a directory `snapshots/NAME/` in the machine's directory, with its own disk. No
//! snapshot depends on another, so losing or removing a snapshot affects nothing else.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::draft::name_of;
use crate::{Draft, StoreError, write_atomic};

const DIRECTORY: &str = "snapshots";
const RECORD: &str = "snapshot.json";
/// The file that holds the disk, as the driver copied it.
const DISK: &str = "disk";

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Snapshot {
    /// The snapshot's name.
    pub name: String,
    /// The creation time, in RFC 3339 format.
    pub created: String,
    /// Whether the machine was running when the snapshot was taken. If so, the snapshot's disk is in the same state as
    /// after a power cut.
    pub running: bool,
    /// The bytes that the snapshot occupies on this workstation.
    #[serde(skip)]
    pub size: u64,
}

/// The snapshots of one machine.
#[derive(Clone, Debug)]
pub struct Snapshots {
    dir: PathBuf,
}

impl Snapshots {
    /// Returns the snapshots in this machine's directory.
    #[must_use]
    pub fn of(machine: &Path) -> Self {
        Self { dir: machine.join(DIRECTORY) }
    }

    /// Lists all snapshots, the oldest first.
    pub fn list(&self) -> Result<Vec<Snapshot>, StoreError> {
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(StoreError::Read { path: self.dir.clone(), source }),
        };
        let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut all = names
            .filter(|name| !name.starts_with('.'))
            .map(|name| self.read(&name))
            .collect::<Result<Vec<_>, _>>()?;
        all.sort_by(|a, b| (&a.created, &a.name).cmp(&(&b.created, &b.name)));
        Ok(all)
    }

    /// Returns the snapshot of this name, if there is one.
    pub fn find(&self, name: &str) -> Result<Option<Snapshot>, StoreError> {
        Ok(self.list()?.into_iter().find(|snapshot| snapshot.name == name))
    }

    /// Returns the path of a snapshot's disk.
    #[must_use]
    pub fn disk(&self, name: &str) -> PathBuf {
        self.dir.join(name).join(DISK)
    }

    /// Creates a snapshot, replacing any of the same name. `copy` gets the path to write the disk to. After a failure,
    /// nothing has changed.
    pub fn make<E: From<StoreError>>(
        &self,
        snapshot: &Snapshot,
        copy: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<(), E> {
        self.sweep();
        let draft = Draft::begin(&self.dir.join(&snapshot.name))?;
        let text = serde_json::to_vec_pretty(snapshot).expect("a snapshot is plain JSON");
        write_atomic(&draft.path().join(RECORD), &text, 0o600)?;
        copy(&draft.path().join(DISK))?;
        Ok(draft.finish()?)
    }

    /// Gives a snapshot a name that no other snapshot has.
    pub fn rename(&self, name: &str, new: &str) -> Result<(), StoreError> {
        let path = self.dir.join(new);
        fs::rename(self.dir.join(name), &path).map_err(|source| StoreError::Write { path, source })
    }

    /// Removes a snapshot.
    pub fn remove(&self, name: &str) -> Result<(), StoreError> {
        let path = self.dir.join(name);
        // Rename the directory before deleting its files, so that no reader sees a partly removed snapshot.
        let aside = replace_file::unique_temporary(&path);
        let failed = |source| StoreError::Remove { path: path.clone(), source };
        fs::rename(&path, &aside).map_err(failed)?;
        fs::remove_dir_all(&aside).map_err(failed)
    }

    /// Removes the temporary files of killed processes. The caller holds the machine's lock, so they are not in use.
    fn sweep(&self) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            if name_of(&entry.file_name().to_string_lossy()).is_some() {
                // Best effort: the directory is hidden, and the next sweep tries again.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    fn read(&self, name: &str) -> Result<Snapshot, StoreError> {
        let path = self.dir.join(name).join(RECORD);
        let text = crate::read(&path)?;
        let mut snapshot: Snapshot =
            serde_json::from_slice(&text).map_err(|source| StoreError::Parse { path, source })?;
        // The directory's name overrides the name in the record, as it does for a machine.
        name.clone_into(&mut snapshot.name);
        snapshot.size = fs::metadata(self.disk(name)).map_or(0, |metadata| metadata.blocks() * 512);
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(name: &str, created: &str) -> Snapshot {
        Snapshot { name: name.into(), created: created.into(), running: false, size: 0 }
    }

    fn make(all: &Snapshots, snapshot: &Snapshot, disk: Option<&str>) -> Result<(), StoreError> {
        all.make(snapshot, |path| match disk {
            Some(text) => write_atomic(path, text.as_bytes(), 0o600),
            None => Err(StoreError::Cancelled(path.to_owned())),
        })
    }

    #[test]
    fn snapshots_are_listed_by_age_and_a_failed_one_changes_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let all = Snapshots::of(dir.path());
        assert_eq!(all.list().expect("none"), []);
        make(&all, &snapshot("b", "2026-01-01T00:00:00Z"), Some("one")).expect("made");
        make(&all, &snapshot("a", "2026-01-02T00:00:00Z"), Some("two")).expect("made");
        make(&all, &snapshot("b", "2026-01-03T00:00:00Z"), None).expect_err("given up");
        make(&all, &snapshot("c", "2026-01-03T00:00:00Z"), None).expect_err("given up");
        let names: Vec<String> = all.list().expect("two").into_iter().map(|it| it.name).collect();
        assert_eq!(names, ["b", "a"]);
        assert_eq!(fs::read_to_string(all.disk("b")).expect("whole"), "one");
        assert!(all.find("a").expect("readable").expect("there").size > 0);
        all.remove("b").expect("removed");
        assert!(all.remove("b").is_err() && all.find("b").expect("readable").is_none());
        assert_eq!(fs::read_dir(dir.path().join(DIRECTORY)).expect("there").count(), 1);
    }
}
