//! Backups of a directory that changes. These tests wait until timestamps are old enough to be trusted.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, symlink};
use std::time::Duration;

use restic_format::{Error, Pass, Snapshot, Writer};
use time::OffsetDateTime;

use crate::fixtures::{Fixture, describe, noise};

fn settle() {
    std::thread::sleep(Duration::from_millis(1100));
}

/// Takes a backup in one pass, and checks that it equals the directory.
fn back_up(fixture: &Fixture) -> Pass {
    let repository = fixture.repository().unwrap();
    let writer = Writer::new(&repository, "test", &|| Ok(()));
    let mut draft = writer.begin(&fixture.path("_data")).unwrap();
    let pass = draft.upload_changes().unwrap();
    assert_is_present(fixture, &draft.finish(OffsetDateTime::now_utc(), Vec::new()).unwrap());
    pass
}

#[track_caller]
fn assert_is_present(fixture: &Fixture, snapshot: &Snapshot) {
    assert_eq!(describe(fixture.restore(snapshot).unwrap().path()), describe(&fixture.path("_data")));
}

#[test]
fn only_changed_files_and_those_with_recent_timestamps_are_read() {
    let fixture = Fixture::new();
    let path = |name: &str| fixture.path("_data").join(name);
    for directory in ["a/b", "twin", "other twin", "empty", "also empty"] {
        fs::create_dir_all(path(directory)).unwrap();
    }
    fs::write(path("a/b/file"), noise(1, 1000)).unwrap();
    fs::write(path("twin/link"), noise(2, 100_000)).unwrap();
    fs::hard_link(path("twin/link"), path("other twin/link")).unwrap();
    symlink("a", path("symlink")).unwrap();
    back_up(&fixture);
    settle();
    assert_eq!(back_up(&fixture).read_bytes, 101_000);
    assert_eq!(back_up(&fixture).changes, 0);

    // Neither the size nor the mtime shows this change.
    let file = File::options().write(true).open(path("a/b/file")).unwrap();
    let mtime = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"new", 0).and_then(|()| file.set_modified(mtime)).unwrap();
    assert_eq!(back_up(&fixture).read_bytes, 1000);

    fs::rename(path("a"), path("renamed")).unwrap();
    fs::write(path("a"), "a directory before").unwrap();
    fs::remove_file(path("symlink")).and_then(|()| fs::create_dir(path("symlink"))).unwrap();
    fs::remove_file(path("twin/link")).unwrap();
    back_up(&fixture);
}

#[test]
#[expect(unsafe_code, reason = "the test writes through a memory mapping")]
fn a_write_to_a_page_that_was_already_dirty_is_noticed() {
    let fixture = Fixture::new();
    let path = fixture.path("_data/mapped");
    fs::write(&path, [1; 4096]).unwrap();
    let file = File::options().read(true).write(true).open(path).unwrap();
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: The kernel chooses the address.
    let page =
        unsafe { libc::mmap(std::ptr::null_mut(), 4096, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    assert_ne!(page, libc::MAP_FAILED);
    let page = page.cast::<u8>();
    // SAFETY: The page is writable, and is never unmapped.
    let write = |byte| unsafe { page.write_volatile(byte) };
    write(2);
    settle();
    back_up(&fixture);
    write(3);
    back_up(&fixture);
}

#[test]
fn a_staged_pass_needs_no_bucket_and_later_changes_do_not_reach_the_backup() {
    let fixture = Fixture::new();
    let data = fixture.path("_data");
    fs::write(data.join("table"), noise(1, 12_000_000)).unwrap();
    let table = File::options().write(true).open(data.join("table")).unwrap();
    let repository = fixture.repository().unwrap();
    let writer = Writer::new(&repository, "test", &|| Ok(()));
    let mut draft = writer.begin(&data).unwrap();
    draft.upload_changes().unwrap();
    table.write_all_at(b"a row", 5_000_000).and_then(|()| table.write_all_at(b"more", 12_000_000)).unwrap();
    let expected = describe(&data);
    let uploaded = || fixture.written_bytes.swap(0, std::sync::atomic::Ordering::Relaxed);
    uploaded();
    assert_eq!(draft.stage_changes(&fixture.path("")).unwrap().unsettled, 0);
    assert_eq!(uploaded(), 0);
    table.write_all_at(b"later", 5_000_000).unwrap();
    let snapshot = draft.finish(OffsetDateTime::now_utc(), Vec::new()).unwrap();
    assert!(uploaded() < 6_500_000);
    assert_eq!(describe(fixture.restore(&snapshot).unwrap().path()), expected);
}

#[test]
fn a_file_that_changes_while_it_is_read_never_becomes_a_snapshot() {
    let fixture = Fixture::new();
    fs::write(fixture.path("_data/log"), "text").unwrap();
    let log = File::options().write(true).open(fixture.path("_data/log")).unwrap();
    let grow = || {
        log.set_len(log.metadata().unwrap().len() + 1).unwrap();
        Ok(())
    };
    let repository = fixture.repository().unwrap();
    let writer = Writer::new(&repository, "test", &grow);
    let outcome = writer.back_up(&fixture.path("_data"), OffsetDateTime::now_utc(), Vec::new());
    assert!(matches!(outcome, Err(Error::Changed)), "{outcome:?}");
}
