//! Finds the volume and the backup that the user's words mean. It never guesses between several volumes.

use machine_control::failure::Failure;
use swarm_api::Timestamp;
use swarm_api::volumes::{Backup, SavedVolume, Volume};
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};
use volume_health::Listing;

/// Returns whether `word` is the volume's `NAME`, `NAME@MACHINE` or id. A claim's `NAMESPACE/NAME` counts as a name.
pub(crate) fn is_named(volume: &Volume, word: &str) -> bool {
    let name = word.strip_suffix(&format!("@{}", volume.hostname)).unwrap_or(word);
    word == volume.id || name == volume.name || name == volume.title()
}

/// Returns the volume that `word` names, if there is one. Fails if there are several.
pub(crate) fn find<'a>(
    volumes: impl IntoIterator<Item = &'a Volume>,
    word: &str,
) -> Result<Option<&'a Volume>, Failure> {
    let found: Vec<_> = volumes.into_iter().filter(|volume| is_named(volume, word)).collect();
    if found.len() <= 1 {
        return Ok(found.first().copied());
    }
    let describe = |volume: &&Volume| {
        format!("{}@{} (id {}, {})", volume.title(), volume.hostname, volume.id, describe_backup(volume))
    };
    let lines: Vec<_> = found.iter().map(describe).collect();
    let is_one_machine = found.iter().all(|volume| volume.hostname == found[0].hostname);
    let choice = if is_one_machine { "the id" } else { "NAME@MACHINE, or the id" };
    Err(Failure::new(format!("there are {} volumes named `{word}`", found.len()))
        .hint(format!("write {choice}:\n  {}", lines.join("\n  "))))
}

/// Describes a volume's last backup, so that the user can tell it from another volume of the same name.
pub(crate) fn describe_backup(volume: &Volume) -> String {
    let size = volume.last_backup.as_ref().map(|backup| format!(", {}", super::size(backup.bytes)));
    format!("last backup: {}{}", super::last_backup(volume, super::now()), size.unwrap_or_default())
}

/// Returns the newest backup that is not newer than `at`. Times are compared in whole seconds, as they are shown.
pub(crate) fn backup(backups: &[Backup], at: Option<Timestamp>) -> Option<&Backup> {
    let is_early_enough = |backup: &&Backup| at.is_none_or(|at| seconds(backup.time) <= seconds(at));
    backups.iter().filter(is_early_enough).max_by_key(|backup| backup.time)
}

/// Reads the value of `--at`: a time, or a duration before `now`.
pub(crate) fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let exact = OffsetDateTime::parse(text, &Rfc3339).ok().or_else(|| {
        let format = format_description!("[year]-[month]-[day] [hour]:[minute]");
        let minute = PrimitiveDateTime::parse(text, format).ok()?;
        Some(minute.replace_second(59).ok()?.assume_utc())
    });
    let nanos = match exact {
        Some(time) => Some(time.unix_timestamp_nanos()),
        None => go_duration::parse(text)
            .ok()
            .and_then(|ago| Some(i128::from(now.0) - i128::try_from(ago.as_nanos()).ok()?)),
    };
    nanos.and_then(|nanos| i64::try_from(nanos).ok()).map(Timestamp).ok_or_else(|| {
        "write a time such as 2027-01-04T09:30:00Z or '2027-01-04 09:30' (in UTC), or an age such as 36h"
            .to_owned()
    })
}

/// Formats a time so that [`parse_time`] reads it.
pub(crate) fn format_time(time: Timestamp) -> String {
    let time = OffsetDateTime::from_unix_timestamp(seconds(time)).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    time.format(&Rfc3339).unwrap_or_default()
}

fn seconds(time: Timestamp) -> i64 {
    time.0.div_euclid(1_000_000_000)
}

/// Returns the volume among those of a bucket that has taken the place of a lost one, if there is one.
pub(crate) fn successor<'a>(lost: &'a Volume, saved: &'a [Volume]) -> Option<&'a Volume> {
    // The bucket may have a newer backup than a restored store knows.
    let lost = saved.iter().find(|saved| saved.id == lost.id).unwrap_or(lost);
    let successors = saved.iter().filter(|it| it.may_succeed(lost) && it.last_backup.is_some());
    successors.max_by_key(|it| it.created_at)
}

/// Returns the volumes of a bucket whose place `volume` has taken, and that the cluster no longer has.
pub(crate) fn predecessors<'a>(
    volume: &Volume,
    saved: &'a [SavedVolume],
    listing: &Listing,
) -> Vec<&'a SavedVolume> {
    let is_listed = |id: &str| listing.volumes.iter().any(|status| status.volume.id == id);
    saved.iter().filter(|old| volume.may_succeed(&old.volume) && !is_listed(&old.volume.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::example;

    #[test]
    fn two_volumes_of_one_name_are_never_guessed() {
        let volumes = [example("data", "a"), example("data", "b"), example("logs", "a")].map(|it| it.volume);
        let id = |word| find(&volumes, word).map(|found| found.map(|volume| volume.id.as_str()));
        assert_eq!(id("logs").unwrap(), Some("logs-on-a"));
        assert_eq!(id("data@b").unwrap(), Some("data-on-b"));
        assert_eq!(id("data-on-a").unwrap(), Some("data-on-a"));
        assert_eq!(id("logs@b").unwrap(), None);
        assert_eq!(id("dat").unwrap(), None);
        assert!(id("data").unwrap_err().hint.contains("data@b (id data-on-b"));
    }

    #[test]
    fn a_predecessor_has_the_same_name_and_has_ended_before() {
        let created = |name, machine, time| {
            let mut status = example(name, machine);
            status.volume.created_at = Timestamp(time);
            status
        };
        let [present, listed] = [created("data", "a", 5), created("data", "b", 1)];
        let gone = [created("data", "c", 1), created("data", "d", 9), created("logs", "a", 1)];
        let saved = Vec::from_iter(gone.iter().chain([&present, &listed]).map(|status| {
            let mut saved = SavedVolume::default();
            saved.volume = status.volume.clone();
            saved
        }));
        let listing = Listing::new(vec![present.clone(), listed], Default::default());
        let found = predecessors(&present.volume, &saved, &listing);
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.volume.id.as_str())), ["data-on-c"]);
    }

    #[test]
    fn a_time_selects_the_newest_backup_that_is_not_later() {
        let time = |text| parse_time(text, Timestamp(0)).unwrap();
        let backups = ["2027-01-03T09:30:10.5Z", "2027-01-04T09:30:10.5Z"].map(|text| {
            let mut backup = Backup::default();
            backup.time = time(text);
            backup
        });
        let now = time("2027-01-04T12:00:00Z");
        let chosen = |text: &str| backup(&backups, Some(parse_time(text, now).unwrap()));
        assert_eq!(backup(&backups, None), Some(&backups[1]));
        assert_eq!(chosen(&format_time(backups[1].time)), Some(&backups[1]));
        assert_eq!(chosen("2027-01-04 09:30"), Some(&backups[1]));
        assert_eq!(chosen("2027-01-04T10:00:00+01:00"), Some(&backups[0]));
        assert_eq!(chosen("3h"), Some(&backups[0]));
        assert_eq!(chosen("48h"), None);
        for text in ["", "yesterday", "2027-01-04", "9999-01-01T00:00:00Z", "-1h"] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }
}
