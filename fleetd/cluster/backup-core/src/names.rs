//! The names of backups. A file or object with any other name is not ours, and is never deleted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::retention::LOST_AFTER;

const TIME: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]T[hour][minute][second]Z");
const SNAPSHOT: &str = ".db";
const ARCHIVE: &str = ".tar.gz.age";

/// A backup on a disk or in a bucket. Older ones sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backup {
    /// The time at which the backup began, in seconds since 1970.
    pub time: i64,
    pub name: String,
    /// The size in bytes.
    pub size: u64,
}

impl Backup {
    /// Parses a file name. Returns `None` unless it has the format of [`file`].
    #[must_use]
    pub fn of_file(name: &str, size: u64) -> Option<Self> {
        Some(Self { time: parse(name.strip_suffix(SNAPSHOT)?)?, name: name.to_owned(), size })
    }

    /// Parses an object name. Returns `None` unless it has the format of [`object`].
    #[must_use]
    pub fn of_object(name: &str, size: u64) -> Option<Self> {
        let [time, ..] = parts(name)?;
        Some(Self { time: parse(time)?, name: name.to_owned(), size })
    }

    /// Returns the id of the swarm whose data the upload contains.
    #[must_use]
    pub fn swarm(&self) -> Option<&str> {
        parts(&self.name).map(|[_, swarm, _]| swarm)
    }

    /// Returns the id of the cluster that uploaded the backup.
    #[must_use]
    pub fn uploader(&self) -> Option<&str> {
        parts(&self.name).map(|[.., uploader]| uploader)
    }
}

/// Returns the newest backup of each uploader, sorted from newest to oldest. `backups` must be sorted from oldest to
/// newest.
#[must_use]
pub fn newest_of_each(backups: &[Backup]) -> Vec<&Backup> {
    let mut seen = BTreeSet::new();
    backups.iter().rev().filter(|backup| seen.insert(backup.uploader())).collect()
}

/// Returns [`newest_of_each`] without the uploaders that a restored copy has long outlived.
#[must_use]
pub fn newest_of_each_living(backups: &[Backup]) -> Vec<&Backup> {
    let is_outlived = |last: &Backup| {
        backups.iter().any(|other| other.swarm() == last.swarm() && other.time - last.time >= LOST_AFTER)
    };
    newest_of_each(backups).into_iter().filter(|last| !is_outlived(last)).collect()
}

/// The name of a snapshot on a manager's disk.
#[must_use]
pub fn file(time: i64) -> String {
    stamp(time) + SNAPSHOT
}

/// The name of an encrypted archive in a bucket.
#[must_use]
pub fn object(time: i64, swarm: &str, uploader: &str) -> String {
    format!("{}-{swarm}-{uploader}{ARCHIVE}", stamp(time))
}

/// A time in ISO 8601's basic format, as in `20260131T120000Z`.
#[must_use]
pub fn stamp(time: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(time).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    time.format(TIME).expect("it has a date and a time")
}

fn parts(object: &str) -> Option<[&str; 3]> {
    let parts: Vec<&str> = object.strip_suffix(ARCHIVE)?.split('-').collect();
    if !parts.iter().all(|part| part.bytes().all(|byte| byte.is_ascii_alphanumeric())) {
        return None;
    }
    parts.try_into().ok()
}

fn parse(stamp: &str) -> Option<i64> {
    Some(PrimitiveDateTime::parse(stamp, TIME).ok()?.assume_utc().unix_timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_does_not_hide_the_original() {
        let all = [(1, "original"), (2, "original"), (3, "copy"), (4, "copy")]
            .map(|(time, uploader)| Backup::of_object(&object(time, "swarm", uploader), 0).unwrap());
        assert_eq!(newest_of_each(&all), [&all[3], &all[1]]);
    }

    #[test]
    fn only_our_own_names_are_backups() {
        assert_eq!(file(86_461), "19700102T000101Z.db");
        assert_eq!(Backup::of_file(&file(86_461), 0).unwrap().time, 86_461);
        let uploaded = Backup::of_object("19700102T000101Z-abc-x.tar.gz.age", 0).unwrap();
        assert_eq!((uploaded.swarm(), uploaded.uploader()), (Some("abc"), Some("x")));
        for name in ["mine.db", "19700102T000101Z.db.part", "my-notes.tar.gz.age", &object(0, "a/../b", "x")]
        {
            assert_eq!(Backup::of_file(name, 0).or(Backup::of_object(name, 0)), None);
        }
    }

    #[test]
    fn a_cluster_that_its_copy_has_long_outlived_is_no_candidate() {
        let all = [
            (1, "other", "x"),
            (2, "swarm", "lost"),
            (3, "swarm", "idle"),
            (2 + LOST_AFTER, "swarm", "copy"),
        ]
        .map(|(time, swarm, uploader)| Backup::of_object(&object(time, swarm, uploader), 0).unwrap());
        assert_eq!(newest_of_each_living(&all), [&all[3], &all[2], &all[0]]);
    }
}
