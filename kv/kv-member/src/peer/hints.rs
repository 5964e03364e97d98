//! Reads additional peer URLs (hints) from a file that another program writes. The file is a JSON object that maps
//! member IDs to peer URLs.
//!
//! Hints are needed when most members have new addresses, because there is then no quorum with which to update the
//! members' table. A hint is tried in addition to the table's URLs, with the same checks of the certificate and IDs.

use std::{
    collections::HashMap,
    io,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

#[derive(Default)]
pub(super) struct Hints {
    file: Option<PathBuf>,
    urls: Mutex<HashMap<u64, String>>,
}

impl Hints {
    pub(super) fn in_file(file: PathBuf) -> Self {
        Self { file: Some(file), ..Self::default() }
    }

    pub(super) fn url(&self, member: u64) -> Option<String> {
        self.urls.lock().unwrap_or_else(PoisonError::into_inner).get(&member).cloned()
    }

    /// Reloads the hints. Only a failed call triggers this, so a healthy cluster never reads the file.
    pub(super) fn reload(&self) {
        let Some(file) = &self.file else { return };
        let urls = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        if let Err(error) = &urls
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(%error, file = %file.display(), "hints are unusable");
        }
        *self.urls.lock().unwrap_or_else(PoisonError::into_inner) = urls.unwrap_or_default();
    }
}
