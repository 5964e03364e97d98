//! Tests the journal with torn records, corrupt bytes, its size limit, and a restarted writer.

use super::writer::files;
use super::*;

fn entry(number: u64, message: &str) -> Entry {
    Entry {
        realtime: 1_000_000 * number,
        monotonic: number,
        fields: Vec::new(),
        priority: 6,
        transport: Transport::Stdout,
        pid: 7,
        unit: format!("u{}.service", number % 2),
        identifier: "sh".into(),
        message: message.into(),
    }
}

fn messages(dir: &std::path::Path, filter: &Filter) -> Vec<String> {
    let mut found = Vec::new();
    Reader::new(dir).read(filter, |stored| found.push(stored.entry.message));
    found
}

#[test]
fn what_was_written_is_read_and_filtered() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 1 << 20);
    for number in 0..4 {
        writer.append(&entry(number, &format!("m{number}")));
    }
    assert_eq!(messages(dir.path(), &Filter::default()), ["m0", "m1", "m2", "m3"]);
    let one = Filter { units: vec!["u1.service".into()], ..Filter::default() };
    assert_eq!(messages(dir.path(), &one), ["m1", "m3"]);
    let late = Filter { since: Some(2_000_000), ..Filter::default() };
    assert_eq!(messages(dir.path(), &late), ["m2", "m3"]);
    let tail: Vec<_> =
        Reader::new(dir.path()).tail(&Filter::default(), 2).into_iter().map(|s| s.entry).collect();
    assert_eq!(tail, [entry(2, "m2"), entry(3, "m3")]);
}

#[test]
fn a_torn_tail_is_cut_off_and_writing_goes_on() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 1 << 20);
    writer.append(&entry(1, "whole"));
    writer.append(&entry(2, "torn"));
    drop(writer);
    let (_, path) = files(dir.path()).pop().expect("one file");
    let whole = std::fs::read(&path).expect("read");
    for cut in 1..30 {
        std::fs::write(&path, &whole[..whole.len() - cut]).expect("write");
        assert_eq!(messages(dir.path(), &Filter::default()), ["whole"], "{cut} bytes missing");
        let mut writer = Writer::open(Some(dir.path()), 1 << 20);
        writer.append(&entry(3, "next"));
        assert_eq!(messages(dir.path(), &Filter::default()), ["whole", "next"], "{cut} bytes missing");
    }
}

#[test]
fn a_flipped_bit_is_never_shown_as_a_record() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 1 << 20);
    writer.append(&entry(1, "first"));
    writer.append(&entry(2, "second"));
    drop(writer);
    let (_, path) = files(dir.path()).pop().expect("one file");
    let good = std::fs::read(&path).expect("read");
    for at in HEADER..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        std::fs::write(&path, &bad).expect("write");
        let shown = messages(dir.path(), &Filter::default());
        assert!(shown.is_empty() || shown == ["first"], "byte {at}: {shown:?}");
    }
}

#[test]
fn the_oldest_goes_when_there_is_too_much() {
    let dir = tempfile::tempdir().expect("temp dir");
    let max = 256 * 1024;
    let mut writer = Writer::open(Some(dir.path()), max);
    let long = "x".repeat(1000);
    for number in 0..2000 {
        writer.append(&entry(number, &format!("{number} {long}")));
    }
    let total: u64 =
        files(dir.path()).iter().map(|(_, path)| std::fs::metadata(path).expect("meta").len()).sum();
    assert!(total <= max, "{total}");
    assert!(total > max / 2, "{total}");
    let shown = messages(dir.path(), &Filter::default());
    assert!(shown.last().expect("some").starts_with("1999 "));
    assert!(!shown[0].starts_with("0 "));
}

#[test]
fn a_reader_follows_a_writer() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 1 << 20);
    let mut reader = Reader::new(dir.path());
    let mut seen = Vec::new();
    for number in 0..3 {
        writer.append(&entry(number, &format!("m{number}")));
        reader.read(&Filter::default(), |stored| seen.push(stored.entry.message));
    }
    assert_eq!(seen, ["m0", "m1", "m2"]);
}

#[test]
fn a_tail_spans_files_and_is_followed_without_a_gap() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 256 << 10);
    for number in 0..100 {
        writer.append(&entry(number, &format!("{number:1000}")));
    }
    assert!(files(dir.path()).len() > 3);
    assert_eq!(Reader::new(dir.path()).boots(), [(crate::host::boot_id(), 0, 99_000_000)]);
    let filter = Filter { units: vec!["u1.*".into()], ..Filter::default() };
    for count in [0, 1, 30, 1000] {
        let mut reader = Reader::new(dir.path());
        let mut seen = reader.tail(&filter, count);
        writer.append(&entry(101, &format!("after {count}")));
        reader.read(&filter, |stored| seen.push(stored));
        let seen: Vec<_> = seen.into_iter().map(|stored| stored.entry.message).collect();
        let all = messages(dir.path(), &filter);
        assert_eq!(seen, all[all.len().saturating_sub(count + 1)..]);
    }
}

fn behind(dir: &std::path::Path, cursor: &str) -> Vec<Stored> {
    let mut reader = Reader::new(dir);
    reader.seek(cursor.parse::<Cursor>().expect("a cursor").behind());
    let mut found = Vec::new();
    reader.read(&Filter::default(), |stored| found.push(stored));
    let mut from_the_end = Reader::new(dir);
    from_the_end.seek(cursor.parse::<Cursor>().expect("a cursor").behind());
    assert_eq!(from_the_end.tail(&Filter::default(), usize::MAX), found);
    found
}

#[test]
fn a_cursor_loses_and_repeats_nothing_through_rotation_vacuum_and_a_clock_that_runs_back() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut writer = Writer::open(Some(dir.path()), 64 << 10);
    // This cursor dates from before a reboot that emptied the journal.
    let mut cursor = Cursor { file: 7, offset: 99, boot: "0".repeat(32), realtime: 1 }.to_string();
    for round in 1..40 {
        let written: Vec<_> = (0..=round % 11).map(|at| entry(99 - round, &format!("{at:1000}"))).collect();
        written.iter().for_each(|entry| writer.append(entry));
        let read = behind(dir.path(), &cursor);
        cursor = read.last().expect("some").cursor().to_string();
        assert!(read.into_iter().map(|stored| stored.entry).eq(written), "round {round}");
        if round % 13 == 0 {
            assert!(
                Retention { bytes: Some(1), ..Retention::default() }.apply(dir.path()).expect("deleted") > 0
            );
            assert_eq!(files(dir.path()).len(), 1);
        }
    }
    assert_eq!(behind(dir.path(), &cursor), []);
}

#[test]
fn a_cursor_whose_file_never_reached_the_disk_continues_with_the_next_boot() {
    let dir = tempfile::tempdir().expect("temp dir");
    Writer::open(Some(dir.path()), 1 << 20).append(&entry(5, "shipped"));
    let (_, path) = files(dir.path()).remove(0);
    let former_boot = "0".repeat(32);
    let mut bytes = std::fs::read(&path).expect("read");
    bytes[MAGIC.len()..HEADER].copy_from_slice(former_boot.as_bytes());
    std::fs::write(&path, bytes).expect("written");
    Writer::open(Some(dir.path()), 1 << 20).append(&entry(1, "new"));

    let cursor = Cursor { file: 10, offset: 99, boot: former_boot, realtime: 6_000_000 };
    let found = behind(dir.path(), &cursor.to_string());
    assert_eq!(Vec::from_iter(found.into_iter().map(|stored| stored.entry.message)), ["new"]);
}

proptest::proptest! {
    #[test]
    fn any_bytes_are_read_without_harm(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
        let _ = Entry::decode(&bytes);
    }

    #[test]
    fn any_entry_comes_back(unit in "\\PC{0,20}", message in "\\PC{0,100}", priority in 0u8..8) {
        let entry = Entry { fields: vec![("A".into(), message.clone())], unit, message, priority, ..entry(5, "") };
        let mut buffer = Vec::new();
        entry.encode(&mut buffer);
        proptest::prop_assert_eq!(Entry::decode(&buffer), Some((entry, buffer.len())));
    }
}
