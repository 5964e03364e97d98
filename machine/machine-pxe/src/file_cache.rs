//! Keeps one copy in memory of a file that many machines download at once.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

#[derive(Default)]
pub(crate) struct FileCache {
    contents: Mutex<BTreeMap<Version, Arc<[u8]>>>,
}

/// The cache key, which identifies one version of a file. A replaced file has a new key and so is read again, while
/// running downloads finish with the old contents.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    path: PathBuf,
    length: u64,
    modified: SystemTime,
}

impl FileCache {
    /// Returns the file's contents, from the cache if possible. First evicts the files that no download is using any
    /// longer.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Arc<[u8]>> {
        let metadata = std::fs::metadata(path)?;
        // Reading a pipe would hold the lock for ever.
        if !metadata.is_file() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let version =
            Version { path: path.to_owned(), length: metadata.len(), modified: metadata.modified()? };
        let mut contents = self.contents.lock().unwrap_or_else(PoisonError::into_inner);
        contents.retain(|_, bytes| Arc::strong_count(bytes) > 1);
        if let Some(bytes) = contents.get(&version) {
            return Ok(Arc::clone(bytes));
        }
        let bytes: Arc<[u8]> = std::fs::read(path)?.into();
        contents.insert(version, Arc::clone(&bytes));
        Ok(bytes)
    }
}
