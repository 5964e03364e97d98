//! Small files that a machine keeps: each is replaced as a whole, and a power cut leaves the old one or
//! the new one, never half of either. Which of them is settled within seconds, or at the next sync.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Puts `text` at `path`, with its directory made if it is missing.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    replace_with_mode(path, text.as_bytes(), 0o644)
}

/// The same for what only root may read.
pub(crate) fn replace_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with_mode(path, bytes, 0o600)
}

fn replace_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let directory = path.parent().unwrap_or_else(|| Path::new("/"));
    fs::create_dir_all(directory)?;
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&name)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&name, path)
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
