//! Remembers when package lists were refreshed, so that builds in quick succession do not each wait for the archive.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::PackageError;

/// The name of a marker file in a suite's cache. It records the time of the last refresh, and the mirrors that the
/// lists came from.
const MARKER: &str = "refreshed";
const MAX_AGE: Duration = Duration::from_secs(60 * 60);

pub(super) fn is_recent(cache: &Path, mirrors: &str) -> bool {
    let marker = cache.join(MARKER);
    let Ok(time) = fs::metadata(&marker).and_then(|metadata| metadata.modified()) else { return false };
    time.elapsed().is_ok_and(|age| age < MAX_AGE)
        && fs::read_to_string(marker).is_ok_and(|text| text == mirrors)
}

pub(super) fn record(cache: &Path, mirrors: &str) -> Result<(), PackageError> {
    let path = cache.join(MARKER);
    fs::write(&path, mirrors).map_err(|source| PackageError::Cache { path, source })
}

pub(super) fn expire(cache: &Path) -> Result<(), PackageError> {
    let path = cache.join(MARKER);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(PackageError::Cache { path, source }),
        _ => Ok(()),
    }
}

/// Makes the next build refresh the package lists in `cache`. Otherwise they are used for an hour.
pub fn expire_lists(cache: &Path) -> Result<(), PackageError> {
    let Ok(entries) = fs::read_dir(cache) else { return Ok(()) };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
        .try_for_each(|suite| expire(&suite))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn lists_of_the_same_mirrors_are_recent_for_an_hour() {
        let cache = tempfile::tempdir().unwrap();
        let suite = cache.path().join("trixie");
        fs::create_dir(&suite).unwrap();
        record(&suite, "one").unwrap();
        assert!(is_recent(&suite, "one"));
        assert!(!is_recent(&suite, "other"));
        for time in [SystemTime::now() - MAX_AGE, SystemTime::now() + MAX_AGE] {
            fs::File::open(suite.join(MARKER)).unwrap().set_modified(time).unwrap();
            assert!(!is_recent(&suite, "one"));
        }
        record(&suite, "one").unwrap();
        expire_lists(cache.path()).unwrap();
        assert!(!is_recent(&suite, "one"));
    }
}
