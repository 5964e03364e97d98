//! Interruptions, damage and wrong passwords, and what a repeated backup costs.

use std::fs;
use std::sync::atomic::Ordering;

use restic_format::{Error, Repository, Storage as _, Writer};
use time::OffsetDateTime;

use crate::fixtures::{Fixture, describe, noise};

/// Creates a repository with two snapshots. Only a part of the first one's data is in the second.
fn with_two_snapshots() -> (Fixture, [restic_format::Snapshot; 2]) {
    let fixture = Fixture::new();
    fs::write(fixture.path("_data/stays"), noise(1, 2000)).unwrap();
    let snapshots = [2, 3].map(|seed| {
        fs::write(fixture.path("_data/changes"), noise(seed, 9000)).unwrap();
        fixture.back_up().unwrap()
    });
    (fixture, snapshots)
}

#[test]
fn a_repeated_backup_uploads_only_what_has_changed() {
    let fixture = Fixture::new();
    let mut bytes = noise(1, 7_200_000);
    let uploaded = |bytes: &[u8]| {
        fs::write(fixture.path("_data/file"), bytes).unwrap();
        fixture.back_up().unwrap();
        fixture.written_bytes.swap(0, Ordering::Relaxed)
    };
    assert!(uploaded(&bytes) > 7_000_000);
    assert!(uploaded(&bytes) < 3000);
    bytes.insert(bytes.len() - 1000, 0);
    assert!(uploaded(&bytes) < 2_200_000);
}

#[test]
fn a_writer_can_stop_after_any_change() {
    for changes in 0.. {
        let (fixture, [old, kept]) = with_two_snapshots();
        let expected = describe(&fixture.path("_data"));
        fs::write(fixture.path("_data/new"), "text").unwrap();
        fixture.changes_left.store(changes, Ordering::Relaxed);
        let outcome = fixture.back_up().and_then(|_| fixture.prune(&[old.id]));
        fixture.changes_left.store(i64::MAX, Ordering::Relaxed);
        for snapshot in fixture.repository().unwrap().snapshots().unwrap() {
            fixture.restore(&snapshot).unwrap();
        }
        let newest = fixture.back_up().unwrap();
        fixture.prune(&[]).unwrap();
        assert_eq!(describe(fixture.restore(&kept).unwrap().path()), expected);
        assert_eq!(describe(fixture.restore(&newest).unwrap().path()), describe(&fixture.path("_data")));
        assert_eq!(fixture.list("locks").unwrap(), []);
        match outcome {
            Ok(()) => return assert!(changes > 12),
            Err(error) => assert_eq!(error.to_string(), "the bucket is unreachable"),
        }
    }
}

#[test]
fn an_interrupted_creation_leaves_one_key() {
    let fixture = Fixture::new();
    fixture.changes_left.store(1, Ordering::Relaxed);
    assert!(fixture.repository().is_err());
    fixture.changes_left.store(i64::MAX, Ordering::Relaxed);
    fixture.back_up().unwrap();
    assert_eq!(fixture.list("keys").unwrap().len(), 1);
    assert!(matches!(Repository::open(&fixture, "another"), Err(Error::WrongPassword)));
    fixture.delete("config").unwrap();
    assert!(matches!(Repository::create(&fixture, "another"), Err(Error::WrongPassword)));
}

#[test]
fn damage_to_any_object_is_reported() {
    let fixture = Fixture::new();
    fs::write(fixture.path("_data/file"), noise(1, 5000)).unwrap();
    let id = fixture.back_up().unwrap().id;
    let restore = || fixture.restore(&fixture.repository()?.snapshot(id)?);
    let objects = ["keys", "snapshots", "index", "data"].map(|it| fixture.list(it).unwrap()).concat();
    for path in objects.into_iter().map(|(path, _)| path).chain(["config".to_owned()]) {
        let whole = fs::read(fixture.object(&path)).unwrap();
        let mut flipped = whole.clone();
        flipped[40] ^= 1;
        for bytes in [&flipped[..], &whole[..50], &[]] {
            fs::write(fixture.object(&path), bytes).unwrap();
            let error = restore().unwrap_err();
            assert!(matches!(&error, Error::Damaged(text) if text.contains(&path)), "{path}: {error}");
        }
        fs::write(fixture.object(&path), whole).unwrap();
    }
    restore().unwrap();
}

#[test]
fn a_lost_pack_is_uploaded_again_and_nothing_is_pruned_until_then() {
    let (fixture, [old, new]) = with_two_snapshots();
    let (largest, _) = fixture.list("data").unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap();
    fixture.delete(&largest).unwrap();
    assert!(matches!(fixture.restore(&new), Err(Error::Damaged(_))));
    let packs = fixture.list("data").unwrap().len();
    assert!(matches!(fixture.prune(&[old.id]), Err(Error::Damaged(_))));
    assert_eq!(fixture.list("data").unwrap().len(), packs);
    fixture.back_up().unwrap();
    fixture.prune(&[]).unwrap();
    assert_eq!(describe(fixture.restore(&new).unwrap().path()), describe(&fixture.path("_data")));
}

/// Changes a byte of the blob at the beginning of the largest or the smallest pack.
fn damage_a_pack(fixture: &Fixture, is_largest: bool) {
    let mut packs = fixture.list("data").unwrap();
    packs.sort_by_key(|(_, size)| *size);
    let path = fixture.object(&packs[if is_largest { packs.len() - 1 } else { 0 }].0);
    let mut bytes = fs::read(&path).unwrap();
    bytes[40] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_check_finds_damaged_data_and_the_next_backup_replaces_it() {
    let fixture = Fixture::new();
    fs::write(fixture.path("_data/damaged"), noise(1, 5000)).unwrap();
    fs::write(fixture.path("_data/sound"), noise(2, 5000)).unwrap();
    let expected = describe(&fixture.path("_data"));
    let old = fixture.back_up().unwrap();
    let repository = fixture.repository().unwrap();
    let writer = Writer::new(&repository, "test", &|| Ok(()));
    writer.check().unwrap();
    damage_a_pack(&fixture, true);
    assert!(matches!(writer.check(), Err(Error::Damaged(_))));
    assert!(matches!(repository.check_snapshot(&old), Err(Error::Damaged(_))));
    // Only the pack's copy has this file's data now.
    fs::remove_file(fixture.path("_data/sound")).unwrap();
    fixture.back_up().unwrap();
    writer.check().unwrap();
    repository.check_snapshot(&old).unwrap();
    assert_eq!(describe(fixture.restore(&old).unwrap().path()), expected);
}

#[test]
fn a_backup_does_not_inherit_a_damaged_tree() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("_data/empty")).unwrap();
    fs::write(fixture.path("_data/file"), noise(1, 5000)).unwrap();
    let old = fixture.back_up().unwrap();
    damage_a_pack(&fixture, false);
    assert!(matches!(fixture.repository().unwrap().check_snapshot(&old), Err(Error::Damaged(_))));
    let new = fixture.back_up().unwrap();
    assert_eq!(describe(fixture.restore(&new).unwrap().path()), describe(&fixture.path("_data")));
}

#[test]
fn a_dump_that_fails_leaves_no_snapshot() {
    let fixture = Fixture::new();
    let repository = fixture.repository().unwrap();
    let writer = Writer::new(&repository, "test", &|| Ok(()));
    let dump = |end| {
        let mut parts =
            [Ok(Some(noise(1, 300))), Ok(Some(Vec::new())), Ok(Some(noise(2, 5))), end].into_iter();
        writer.back_up_dump(&mut || parts.next().unwrap(), b"{}".into(), OffsetDateTime::now_utc())
    };
    assert!(dump(Err(Error::Caller("it has failed".into()))).is_err());
    assert!(repository.snapshots().unwrap().is_empty());
    assert!(dump(Ok(None)).unwrap().is_dump() && !fixture.back_up().unwrap().is_dump());
}

#[test]
fn a_restore_writes_nothing_and_can_tell_a_prune_from_damage() {
    let (fixture, [old, new]) = with_two_snapshots();
    let target = tempfile::tempdir().unwrap();
    let mut expired = Some(old.id);
    let outcome = fixture
        .repository()
        .unwrap()
        .restore(&new, target.path(), &mut |_, _| expired.take().map_or(Ok(()), |id| fixture.prune(&[id])));
    assert!(matches!(outcome, Err(Error::Pruned)), "{outcome:?}");
    fixture.changes_left.store(0, Ordering::Relaxed);
    fixture.restore(&new).unwrap();
    assert_eq!(fixture.changes_left.load(Ordering::Relaxed), 0);
}

#[test]
fn no_prune_runs_during_another_writers_backup() {
    let (fixture, [old, _]) = with_two_snapshots();
    let try_prune = || {
        assert!(matches!(fixture.prune(&[old.id]), Err(Error::Locked(name)) if name == "other"));
        Ok(())
    };
    let repository = fixture.repository().unwrap();
    Writer::new(&repository, "other", &try_prune)
        .back_up(&fixture.path("_data"), OffsetDateTime::now_utc(), Vec::new())
        .unwrap();
    assert_eq!(repository.snapshots().unwrap().len(), 3);
}
