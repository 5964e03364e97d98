//! File access for the parsers, backed either by the disk or by an in-memory map.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::{fs, io};

use unit_file::glob;

/// The maximum size of a configuration file, in bytes.
const LARGEST: u64 = 1 << 20;

/// A source of text files, which are identified by absolute path.
pub trait Files {
    /// The text of a file.
    fn read(&self, path: &str) -> io::Result<String>;

    /// Returns the names in a directory, in any order. The list is empty if the directory is missing.
    fn names(&self, directory: &str) -> io::Result<Vec<String>>;

    /// Whether only root can change the file.
    fn is_protected(&self, _path: &str) -> bool {
        true
    }

    /// The sorted paths that match `pattern`, whose last component may have wildcards.
    fn matching(&self, pattern: &str) -> io::Result<Vec<String>> {
        let (directory, wanted) = pattern.rsplit_once('/').unwrap_or((".", pattern));
        if glob::is_pattern(directory) {
            return Err(io::Error::other("only the last component of a path may have wildcards"));
        }
        let mut names = self.names(directory)?;
        names.retain(|name| glob::matches(wanted, name) && name.starts_with('.') == wanted.starts_with('.'));
        names.sort();
        Ok(names.iter().map(|name| format!("{directory}/{name}")).collect())
    }
}

impl Files for BTreeMap<String, String> {
    fn read(&self, path: &str) -> io::Result<String> {
        self.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        let below = self.keys().filter_map(|path| path.strip_prefix(directory)?.strip_prefix('/'));
        Ok(below.filter(|name| !name.contains('/')).map(str::to_owned).collect())
    }
}

/// The files of this system.
#[derive(Clone, Copy, Debug)]
pub struct Disk;

impl Files for Disk {
    fn read(&self, path: &str) -> io::Result<String> {
        if fs::metadata(path)?.len() > LARGEST {
            return Err(io::Error::other("it is larger than 1 MiB"));
        }
        let bytes = fs::read(path)?;
        // A comment in another encoding must not void the rules beside it.
        Ok(text_input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned())
    }

    fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(format!("{directory}/")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            result => result?,
        };
        let files = entries.flatten().filter(|entry| !entry.path().is_dir());
        Ok(files.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
    }

    fn is_protected(&self, path: &str) -> bool {
        fs::metadata(path).is_ok_and(|file| {
            file.uid() == 0 && file.mode() & 0o002 == 0 && (file.gid() == 0 || file.mode() & 0o020 == 0)
        })
    }
}

#[cfg(test)]
pub(crate) fn of(files: &[(&str, &str)]) -> BTreeMap<String, String> {
    files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
}
