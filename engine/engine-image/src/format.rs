//! The format version of a directory, stored in its file `format`. A directory without that file has version 1.

use std::io::ErrorKind;
use std::path::Path;

use crate::error::{ImageError, Result};
use crate::files;

const FILE: &str = "format";

/// The format version that this release writes for a kind of directory, which is also the newest that it reads.
#[derive(Debug, Clone, Copy)]
pub struct Format(pub u32);

/// The format version of the image store.
pub const IMAGE_STORE: Format = Format(1);

impl Format {
    /// Fails if a newer release wrote the directory. Changes nothing.
    pub fn check(self, dir: &Path) -> Result<()> {
        let path = dir.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(ImageError::file("read", &path))?,
        };
        let found = text.trim_matches(['\0', '\n', '\r', ' ']);
        if found.is_empty() || found.parse().is_ok_and(|version: u32| version <= self.0) {
            return Ok(());
        }
        Err(ImageError::Invalid(format!(
            "{} names format {found}, but this release reads up to format {}; nothing was changed: run the newer release that wrote it, or choose another --data-root",
            path.display(),
            self.0
        )))
    }

    /// Writes the format version if none is recorded. A full disk or a power cut may lose the write, and a missing
    /// version is read as version 1.
    pub fn stamp(self, dir: &Path) {
        let path = dir.join(FILE);
        if !path.exists()
            && let Err(error) = files::replace_lazily(&path, format!("{}\n", self.0).as_bytes())
        {
            tracing::warn!(path = %path.display(), %error, "could not write the format version");
        }
    }
}
