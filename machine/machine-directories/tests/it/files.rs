//! Tests the file operations that containers perform, and their effects on the workstation.

use std::fs::{self, File, FileTimes, Permissions};
use std::io::{ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use hostos_api::directories::NOTICE_TIME;

use crate::mounted::{Mounted, Transport};

#[test]
fn both_sides_see_the_same_files() {
    for dir in Mounted::each(false) {
        let name = "Über uns/mit Leerzeichen";
        fs::create_dir(dir.there("Über uns")).expect("made there");
        fs::write(dir.there(name), "there").expect("written there");
        assert_eq!(fs::read_to_string(dir.here(name)).expect("read here"), "there");
        fs::write(dir.here(name), "and here").expect("written here");
        assert_eq!(fs::read_to_string(dir.there(name)).expect("read there"), "and here");

        symlink("Über uns", dir.there("link")).expect("linked");
        assert_eq!(fs::read_link(dir.here("link")).expect("a link"), Path::new("Über uns"));
        fs::hard_link(dir.there(name), dir.there("hard")).expect("linked");
        assert_eq!(fs::metadata(dir.here("hard")).expect("there").nlink(), 2);
        fs::rename(dir.there("Über uns"), dir.there("neu")).expect("renamed");
        assert!(dir.here("neu/mit Leerzeichen").exists());
        fs::remove_dir_all(dir.there("neu")).expect("removed");
        assert!(!dir.here("neu").exists());

        let deep: String = (0..300).map(|_| "a directory with a long name/").collect();
        let mut path = dir.there.clone();
        for part in deep.split_terminator('/').take(100) {
            path.push(part);
        }
        fs::create_dir_all(&path).expect("deep");
        fs::write(path.join("file"), "deep").expect("written");
        assert_eq!(fs::read_to_string(path.join("file")).expect("read"), "deep");
    }
}

#[test]
fn an_open_file_outlives_its_name_and_large_ones_are_whole() {
    for dir in Mounted::each(false) {
        let data: Vec<u8> = (0..3_000_000u32).flat_map(u32::to_le_bytes).collect();
        fs::write(dir.there("large"), &data).expect("written");
        assert_eq!(fs::read(dir.here("large")).expect("read"), data);
        assert_eq!(fs::read(dir.there("large")).expect("read"), data);
        let mut file = File::options().read(true).write(true).open(dir.there("large")).expect("open");
        fs::remove_file(dir.there("large")).expect("removed");
        file.set_len(8).expect("cut");
        file.write_at(b"end", 8).expect("written");
        file.sync_all().expect("synced");
        assert_eq!(file.metadata().expect("there").len(), 11);
        let mut text = Vec::new();
        file.seek(SeekFrom::Start(8)).expect("moved");
        file.read_to_end(&mut text).expect("read");
        assert_eq!(text, b"end");
        let mut log = File::options().append(true).create(true).open(dir.there("log")).expect("open");
        for _ in 0..3 {
            log.write_all(b"line\n").expect("written");
            fs::OpenOptions::new()
                .append(true)
                .open(dir.here("log"))
                .expect("open")
                .write_all(b"x\n")
                .expect("ok");
        }
        assert_eq!(fs::read_to_string(dir.here("log")).expect("read"), "line\nx\n".repeat(3));
    }
}

#[test]
fn what_changes_on_the_workstation_is_seen_soon() {
    for dir in Mounted::each(false) {
        fs::write(dir.here("page"), "old").expect("written");
        let mut open = File::open(dir.there("page")).expect("open");
        assert_eq!(fs::read_to_string(dir.there("page")).expect("read"), "old");
        // Replace the file by a rename, as editors do.
        fs::write(dir.here("page~"), "new text").expect("written");
        fs::rename(dir.here("page~"), dir.here("page")).expect("renamed");
        assert_eq!(fs::read_to_string(dir.there("page")).expect("read"), "new text");
        let mut text = String::new();
        open.read_to_string(&mut text).expect("read");
        assert_eq!(text, "old", "an open file is the old one");
        assert!(!dir.there("later").exists());
        fs::create_dir(dir.here("later")).expect("made");
        let start = Instant::now();
        while !dir.there("later").is_dir() && start.elapsed() < Duration::from_secs(30) {
            thread::sleep(Duration::from_millis(20));
        }
        assert!(dir.there("later").is_dir());
    }
}

#[test]
fn a_read_only_mount_changes_nothing() {
    for dir in Mounted::each(true) {
        fs::write(dir.here("f"), "x").expect("written");
        assert_eq!(fs::read_to_string(dir.there("f")).expect("read"), "x");
        for result in [
            fs::write(dir.there("f"), "y"),
            fs::write(dir.there("new"), "y"),
            fs::remove_file(dir.there("f")),
            fs::create_dir(dir.there("d")),
            fs::rename(dir.there("f"), dir.there("g")),
            fs::set_permissions(dir.there("f"), Permissions::from_mode(0o777)),
        ] {
            assert_eq!(result.expect_err("refused").kind(), ErrorKind::ReadOnlyFilesystem);
        }
        assert_eq!(fs::read_to_string(dir.here("f")).expect("read"), "x");
    }
}

#[test]
fn what_is_hidden_cannot_be_entered_or_moved() {
    for dir in Mounted::each(false) {
        for result in [
            fs::read(dir.there("secret/key")).map(drop),
            fs::create_dir(dir.there("future")),
            fs::create_dir(dir.here("future")).and_then(|()| fs::read_dir(dir.there("future"))).map(drop),
            fs::rename(dir.there("secret"), dir.there("open")),
            fs::create_dir(dir.there("secret/x")),
            fs::rename(dir.there("deep"), dir.there("open")),
            fs::read_dir(dir.there("secret")).map(drop),
        ] {
            assert_eq!(result.expect_err("refused").kind(), ErrorKind::PermissionDenied);
        }
        assert!(dir.here("secret/key").exists());
    }
}

#[test]
fn over_a_serial_port_the_machine_is_notified_of_changes_that_are_not_its_own() {
    let Some(dir) = Mounted::new(Transport::Serial, true) else { return };
    // A change in several steps may be reported more than once.
    let changes = dir.changes.as_ref().expect("serial");
    let mut last = String::new();
    let mut next = || {
        let mut all =
            std::iter::repeat_with(|| changes.recv_timeout(Duration::from_secs(5)).expect("a change"));
        last = all.find(|path| *path != last).expect("endless");
        last.clone()
    };
    // This waits for FUSE's INIT, which discards earlier changes.
    fs::metadata(&dir.there).expect("mounted");
    fs::create_dir(dir.here("src")).expect("made");
    fs::write(dir.here("src/a.js"), "1").expect("written");
    assert_eq!(next(), "src");
    assert_eq!(fs::read_dir(dir.there("src")).expect("a directory").count(), 1);
    fs::write(dir.here("src/a.js"), "2").expect("written");
    assert_eq!(next(), "src/a.js");
    fs::write(dir.here("src/b.js"), "new").expect("written");
    assert_eq!(next(), "src/b.js");
    fs::remove_file(dir.here("src/a.js")).expect("removed");
    assert_eq!(next(), "src", "only the directory is notified");
    // The machine notifies its programs of a change by setting a special time. That works even on a read-only mount,
    // and leaves the real file unchanged.
    let before = fs::metadata(dir.here("src/b.js")).expect("there").modified().expect("a time");
    let (seconds, nanoseconds) = NOTICE_TIME;
    let time = UNIX_EPOCH + Duration::new(seconds.unsigned_abs(), nanoseconds);
    let file = File::open(dir.there("src/b.js")).expect("open");
    file.set_times(FileTimes::new().set_modified(time)).expect("taken");
    assert_eq!(file.metadata().expect("there").modified().expect("a time"), before);
    assert_eq!(fs::metadata(dir.here("src/b.js")).expect("there").modified().expect("a time"), before);

    drop((file, dir));
    let Some(dir) = Mounted::new(Transport::Serial, false) else { return };
    fs::write(dir.there("own"), "1").expect("written");
    fs::write(dir.there("own"), "2").expect("written");
    fs::remove_file(dir.there("own")).expect("removed");
    assert!(dir.changes.as_ref().expect("serial").recv_timeout(Duration::from_millis(300)).is_err());
}
