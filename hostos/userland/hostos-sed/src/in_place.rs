//! In-place editing (`-i`). The output goes to a new file next to the original, and replaces the original only when it
//! is complete.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use tempfile::TempPath;

use crate::Error;
use crate::options::{self, Options};
use crate::output::Output;

/// An unfinished replacement for a file. Dropping this value removes the new file.
pub(crate) struct Replacement {
    target: PathBuf,
    temporary: TempPath,
}

impl Replacement {
    /// Creates the new file, with the owner and mode of the old one.
    pub(crate) fn begin(name: &Path, options: &Options) -> Result<(Self, Output), Error> {
        let follows = options.follow_symlinks && name.is_symlink();
        let target =
            if follows { name.canonicalize().map_err(Error::io("follow", name))? } else { name.into() };
        let old = target.metadata().map_err(Error::io("edit", name))?;
        let new =
            tempfile::Builder::new().prefix("sed").tempfile_in(target.parent().unwrap_or(Path::new(".")));
        let (file, temporary) = new.map_err(Error::io("create a temporary file beside", name))?.into_parts();
        // Only root may give a file away, and not every file system has owners and modes.
        let _ =
            fchown(&file, Some(old.uid()), Some(old.gid())).or_else(|_| fchown(&file, None, Some(old.gid())));
        let _ = file.set_permissions(old.permissions());
        Ok((Self { target, temporary }, Output::new(file, name, options.line_end)))
    }

    /// Replaces the old file with the new file. In the backup `suffix`, `*` stands for the file's name.
    pub(crate) fn finish(self, suffix: &[u8]) -> Result<(), Error> {
        if !suffix.is_empty() {
            let name = self.target.as_os_str().as_bytes();
            let backup = options::path(match suffix.contains(&b'*') {
                true => suffix.split(|byte| *byte == b'*').collect::<Vec<_>>().join(name),
                false => [name, suffix].concat(),
            });
            fs::rename(&self.target, &backup).map_err(Error::io("create the backup", &backup))?;
        }
        self.temporary
            .persist(&self.target)
            .map_err(|failed| Error::io("replace", &self.target)(failed.error))
    }
}
