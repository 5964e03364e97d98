//! Finds the files of a database in a shared directory. A database's locks do not reach another machine, so a clone
//! that starts the same database corrupts them.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// Files that mark the data directory of PostgreSQL, MySQL, MariaDB, MongoDB, Redis, InfluxDB or Elasticsearch.
const MARKS: [&str; 8] = [
    "PG_VERSION",
    "ibdata1",
    "aria_log_control",
    "WiredTiger",
    "dump.rdb",
    "appendonlydir",
    "influxd.bolt",
    "node.lock",
];
/// How many entries of a share are examined, those nearest to its top first. A share may be a whole home directory.
const MAX_ENTRIES: usize = 200_000;

/// Returns a database's directory at or below `share`. Directories that cannot be read are skipped.
pub(super) fn find(share: &Path) -> Option<PathBuf> {
    let mut directories = VecDeque::from([share.to_owned()]);
    let mut left = MAX_ENTRIES;
    while let Some(directory) = directories.pop_front() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            left = left.checked_sub(1)?;
            if MARKS.iter().any(|mark| entry.file_name() == *mark) {
                return Some(directory);
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push_back(entry.path());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_found_below_a_share_but_not_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let [data, site] = ["shop/db", "site"].map(|name| dir.path().join(name));
        [&data, &site].into_iter().try_for_each(std::fs::create_dir_all).unwrap();
        std::fs::write(data.join("PG_VERSION"), "17\n").unwrap();
        std::os::unix::fs::symlink(&data, site.join("link")).unwrap();
        assert_eq!(find(dir.path()), Some(data));
        assert_eq!(find(&site), None);
    }
}
