//! Writes small persistent files. Each file is replaced as a whole, and is on disk when the call returns.

use std::path::Path;
use std::{fs, io};

use replace_file::Durability;

/// Writes `text` to `path`, creating the directory if it is missing.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    replace_with_mode(path, text.as_bytes(), 0o644)
}

/// Replaces a file that only root may read.
pub(crate) fn replace_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with_mode(path, bytes, 0o600)
}

fn replace_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    fs::create_dir_all(replace_file::directory_of(path))?;
    replace_file::replace(path, bytes, mode, Durability::Synced)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_file_is_made_and_replaced_and_nothing_is_left_over() {
        let dir = std::env::temp_dir().join(format!("hostos-init-keep-{}", std::process::id()));
        let path = dir.join("deep/file");
        for text in ["one", "two"] {
            replace(&path, text).expect("it is written");
            assert_eq!(fs::read_to_string(&path).expect("there"), text);
        }
        fs::remove_file(&path).expect("removed");
        replace_secret(&path, b"key").expect("it is written");
        assert_eq!(fs::metadata(&path).expect("there").mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.join("deep")).expect("there").count(), 1);
        fs::remove_dir_all(dir).expect("removed");
    }
}
