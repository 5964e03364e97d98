//! Stores the data that `rmachine gc` needs: the store's id, and the leftovers, which are machines that could not be
//! removed at their provider.
//!
//! Each leftover is kept as a separate store that contains only that machine, so that the machine's driver finds every
//! file in its usual place.

use std::fs;
use std::time::Duration;

use machine_types::Record;
use uuid::Uuid;

use crate::file::sync_dir;
use crate::{Store, StoreError, is_there, write_atomic};

const LEFTOVERS: &str = "leftovers";
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

impl Store {
    /// Returns the id that tags this store's resources at providers. Generated on first use.
    pub fn id(&self) -> Result<Uuid, StoreError> {
        let _lock = self.lock("id", "the id of the store", LOCK_TIMEOUT, &|| false)?;
        let path = self.root().join("id");
        if !is_there(&path)? {
            write_atomic(&path, format!("{}\n", Uuid::new_v4()).as_bytes(), 0o600)?;
        }
        Uuid::try_parse_ascii(crate::read(&path)?.trim_ascii())
            .map_err(|error| StoreError::Read { path, source: std::io::Error::other(error) })
    }

    /// Moves a machine to the leftovers, which frees its name. The caller holds the machine's lock.
    pub fn keep_as_leftover(&self, record: &Record) -> Result<(), StoreError> {
        let dir = self.root().join(LEFTOVERS).join(record.id.to_string()).join("machines");
        self.make_dir(&dir)?;
        fs::rename(self.machine(&record.name), dir.join(record.name.as_str()))
            .and_then(|()| sync_dir(&dir))
            .map_err(|source| StoreError::Write { path: dir, source })
    }

    /// Returns the root of the main store if this store is a leftover, and otherwise this store's own root.
    #[must_use]
    pub fn main_root(&self) -> &std::path::Path {
        let root = self.root();
        let is_id =
            root.file_name().is_some_and(|name| Uuid::try_parse_ascii(name.as_encoded_bytes()).is_ok());
        match root.parent() {
            Some(dir) if is_id && dir.ends_with(LEFTOVERS) => dir.parent().unwrap_or(root),
            _ => root,
        }
    }

    /// Returns every leftover machine with the store that holds it.
    pub fn leftovers(&self) -> Result<Vec<(Self, Record)>, StoreError> {
        let dir = self.root().join(LEFTOVERS);
        let mut leftovers = Vec::new();
        if !is_there(&dir)? {
            return Ok(leftovers);
        }
        let failed = |source| StoreError::Read { path: dir.clone(), source };
        for entry in fs::read_dir(&dir).map_err(failed)? {
            let store = Self::at(&entry.map_err(failed)?.path())?;
            for name in store.names()? {
                leftovers.push((store.clone(), store.load(&name)?));
            }
        }
        leftovers.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        Ok(leftovers)
    }

    /// Deletes the files of a leftover machine.
    pub fn forget_leftover(&self, id: Uuid) -> Result<(), StoreError> {
        let path = self.root().join(LEFTOVERS).join(id.to_string());
        fs::remove_dir_all(&path).map_err(|source| StoreError::Remove { path, source })
    }
}
