//! Overwrites private keys that a machine gives up. A file that is only deleted can still be read from the raw disk.
//!
//! A file is overwritten after it has lost its name, so that a power cut never leaves zeros under that name. This
//! cannot reach the copies that an SSD or a copy-on-write filesystem keeps.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// Deletes a file, a link or a whole directory if it exists, and overwrites the contents of the files.
///
/// # Errors
/// A file cannot be deleted or overwritten.
pub fn erase(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => {
            fs::read_dir(path)?.try_for_each(|entry| erase(&entry?.path()))?;
            fs::remove_dir(path)
        }
        _ => overwrite_after(path, || {
            fs::remove_file(path)?;
            let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
        }),
    }
}

/// Replaces a file that only its owner may read, as [`write_durably`](crate::write_durably) does, and overwrites its
/// former contents.
///
/// # Errors
/// The file cannot be written.
pub fn write_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    overwrite_after(path, || crate::write_durably(path, bytes, 0o600))
}

/// Overwrites the file that is now at `path`, once `unlink` has durably taken that name from it.
fn overwrite_after(path: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let is_file = fs::symlink_metadata(path).is_ok_and(|found| found.is_file());
    let old = is_file.then(|| File::options().write(true).open(path)).transpose()?;
    unlink()?;
    let Some(mut old) = old else { return Ok(()) };
    io::copy(&mut io::repeat(0).take(old.metadata()?.len()), &mut old)?;
    old.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_contents_are_overwritten_but_not_what_a_link_leads_to() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let rest_of = |file: File| io::read_to_string(file).unwrap();
        fs::create_dir(path("tls")).unwrap();
        fs::write(path("other"), "kept").unwrap();
        std::os::unix::fs::symlink(path("other"), path("tls/link")).unwrap();
        write_secret(&path("tls/key"), b"one").unwrap();
        let first = File::open(path("tls/key")).unwrap();
        write_secret(&path("tls/key"), b"second").unwrap();
        assert_eq!(rest_of(first), "\0\0\0");
        assert_eq!(fs::read(path("tls/key")).unwrap(), b"second");
        let second = File::open(path("tls/key")).unwrap();
        erase(&path("tls")).unwrap();
        erase(&path("tls")).unwrap();
        assert_eq!(rest_of(second), "\0".repeat(6));
        assert!(!path("tls").exists());
        assert_eq!(fs::read(path("other")).unwrap(), b"kept");
    }
}
