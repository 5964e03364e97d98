//! Fetches, decompresses and verifies all file contents, so that any failure in these steps happens before the first
//! write.

use std::io;

use hostos_config::{Config, File, Resource};

use crate::fetch::{Content, FetchError, Fetcher};

/// The fetched contents of a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileContents {
    /// The content before anything is appended. `None` keeps the existing content.
    pub(crate) base: Option<Content>,
    pub(crate) append: Vec<Content>,
}

impl FileContents {
    /// Returns whether the concatenated parts equal `bytes`.
    pub(crate) fn is(&self, bytes: &[u8]) -> io::Result<bool> {
        let mut rest = bytes;
        for part in self.base.iter().chain(&self.append) {
            let part = part.bytes()?;
            match rest.strip_prefix(part.as_slice()) {
                Some(behind) => rest = behind,
                None => return Ok(false),
            }
        }
        Ok(rest.is_empty())
    }
}

/// Why a file's content could not be fetched.
#[derive(Debug, thiserror::Error)]
#[error("cannot get the content of {path}")]
pub struct PrepareError {
    /// The file's path.
    pub path: String,
    /// The cause of the failure.
    #[source]
    pub source: FetchError,
}

/// Gets the contents of all files, in the order of the config.
pub(crate) fn contents(config: &Config, fetcher: &Fetcher) -> Result<Vec<FileContents>, PrepareError> {
    config.storage.files.iter().map(|file| of_file(file, fetcher)).collect()
}

fn of_file(file: &File, fetcher: &Fetcher) -> Result<FileContents, PrepareError> {
    let get = |resource: &Resource| {
        fetcher.fetch(resource).map_err(|source| PrepareError { path: file.path.clone(), source })
    };
    let base = match file.contents.source {
        Some(_) => Some(get(&file.contents)?),
        None => None,
    };
    Ok(FileContents { base, append: file.append.iter().map(get).collect::<Result<_, _>>()? })
}
