//! Reads and replaces configuration files of other programs, which belong to the user.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use machine_control::failure::Failure;

/// Reads a file. A missing file counts as empty.
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    match text_input::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| Failure::because(format!("could not read {}", path.display()), &error)),
    }
}

/// Replaces a file's content atomically. The file keeps its mode and owner, and a link to it stays a link.
pub(super) fn write(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let failed =
        |error: std::io::Error| Failure::because(format!("could not write {}", path.display()), &error);
    let real = if path.is_symlink() { path.canonicalize().map_err(failed)? } else { path.to_owned() };
    create_parent(&real).map_err(failed)?;
    let before = fs::metadata(&real).ok();
    machine_store::write_atomic(&real, content, 0o600)?;
    if let Some(before) = before {
        // Keep the file's owner, which matters under `sudo` with the user's HOME. Errors are ignored, because only root
        // can change the owner.
        let _ = std::os::unix::fs::chown(&real, Some(before.uid()), Some(before.gid()));
        fs::set_permissions(&real, before.permissions()).map_err(failed)?;
    }
    Ok(())
}

pub(super) fn create_parent(path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))
}
