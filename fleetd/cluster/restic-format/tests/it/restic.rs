//! Lets restic check and restore our backups, and restores restic's. These tests need root, to set owners.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::Path;
use std::process::Command;

use restic_format::{Storage as _, Writer};
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use time::OffsetDateTime;

use crate::fixtures::{Fixture, PASSWORD, describe, noise};

/// An ACL in the kernel's encoding, which lets the user 1234 read.
const ACL: &str =
    "02000000 01000600ffffffff 02000400d2040000 04000400ffffffff 10000400ffffffff 20000000ffffffff";
/// The capability `cap_net_raw`, in the kernel's encoding.
const CAPABILITY: &str = "01000002 00200000 00000000 00000000 00000000";

fn restic(fixture: &Fixture, arguments: &str) -> String {
    assert!(test_kit::has("restic"));
    let output = Command::new("restic")
        .args(["--no-cache", "--repo", "repository"])
        .args(arguments.split(' '))
        .env("RESTIC_PASSWORD", PASSWORD)
        .current_dir(fixture.path(""))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "restic {arguments}: {text}");
    text
}

/// Fills a directory with every kind of entry and metadata.
fn populate(root: &Path) {
    if !rustix::process::geteuid().is_root() {
        must_run::skip("setting owners needs root");
    }
    let set = |name: &str, attribute: &str, value: &str| {
        let value = hex::decode(value.replace(' ', "")).unwrap();
        rustix::fs::lsetxattr(root.join(name), attribute, &value, XattrFlags::empty()).unwrap();
    };
    fs::create_dir_all(root.join("a/b/empty directory")).unwrap();
    fs::write(root.join("a/large"), noise(1, 2_500_000)).unwrap();
    fs::write(root.join("a/b/empty"), "").unwrap();
    fs::write(root.join("program"), "text").unwrap();
    fs::write(root.join(OsStr::from_bytes(b"odd \"\\\n\t\xff\xc2\xad\xc3\xbc")), "name").unwrap();
    fs::hard_link(root.join("a/large"), root.join("link")).unwrap();
    symlink("../nowhere", root.join("a/symlink")).unwrap();
    rustix::fs::mknodat(CWD, root.join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    let sparse = File::create(root.join("sparse")).unwrap();
    sparse.write_all_at(b"island", 9_000_001).unwrap();
    sparse.set_len(20_000_000).unwrap();
    for (name, owner) in [("", 999), ("program", 70_000), ("a/symlink", 5)] {
        lchown(root.join(name), Some(owner), Some(owner + 1)).unwrap();
    }
    for (name, mode) in [("", 0o710), ("program", 0o6755), ("a/b", 0o1777)] {
        fs::set_permissions(root.join(name), Permissions::from_mode(mode)).unwrap();
    }
    set("a/large", "user.note", "00ff");
    set("a/large", "system.posix_acl_access", ACL);
    set("a", "system.posix_acl_default", ACL);
    set("program", "security.capability", CAPABILITY);
}

#[test]
fn restic_checks_and_restores_our_backups_also_after_a_prune() {
    let fixture = Fixture::new();
    let data = fixture.path("_data");
    populate(&data);
    fs::write(data.join("obsolete"), noise(2, 1_500_000)).unwrap();
    let old = fixture.back_up().unwrap();
    fs::remove_file(data.join("obsolete")).unwrap();
    let new = fixture.back_up().unwrap();
    fixture.prune(&[old.id]).unwrap();
    assert!(fixture.list("data").unwrap().iter().map(|(_, size)| size).sum::<u64>() < 2_600_000);

    assert!(restic(&fixture, "check --read-data").contains("no errors were found"));
    restic(&fixture, &format!("restore {} --verify --target theirs", new.id));
    let expected = describe(&data);
    assert_eq!(describe(&fixture.path("theirs/_data")), expected);
    let ours = fixture.restore(&new).unwrap();
    assert_eq!(describe(ours.path()), expected);
    assert!(fs::metadata(ours.path().join("sparse")).unwrap().blocks() <= 16);
}

#[test]
fn we_restore_and_keep_what_restic_has_written() {
    let fixture = Fixture::new();
    let data = fixture.path("_data");
    let first = fixture.back_up().unwrap();
    populate(&data);
    restic(&fixture, "backup _data");
    fixture.prune(&[first.id]).unwrap();
    let [theirs] = &fixture.repository().unwrap().snapshots().unwrap()[..] else {
        panic!("not one snapshot")
    };
    assert_eq!(describe(fixture.restore(theirs).unwrap().path()), describe(&data));
    restic(&fixture, "check --read-data");
}

/// Releases of restic before 0.16 cannot restore all of these.
#[test]
fn sockets_odd_links_and_long_paths_survive() {
    let fixture = Fixture::new();
    let data = fixture.path("_data");
    symlink(OsStr::from_bytes(b"\xff"), data.join("symlink")).unwrap();
    fs::hard_link(data.join("symlink"), data.join("linked symlink")).unwrap();
    rustix::fs::mknodat(CWD, data.join("socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
    assert_eq!(describe(fixture.restore(&fixture.back_up().unwrap()).unwrap().path()), describe(&data));

    // Each round moves the tree one level down, so that no call needs a long path.
    fs::create_dir(data.join("deep directory")).unwrap();
    fs::write(data.join("z"), "text").unwrap();
    fs::hard_link(data.join("z"), data.join("deep directory/file")).unwrap();
    for _ in 0..500 {
        fs::create_dir(data.join("next")).unwrap();
        fs::rename(data.join("deep directory"), data.join("next/deep directory")).unwrap();
        fs::rename(data.join("next"), data.join("deep directory")).unwrap();
    }
    let restored = fixture.restore(&fixture.back_up().unwrap()).unwrap();
    assert_eq!(fs::metadata(restored.path().join("z")).unwrap().nlink(), 2);
    assert_eq!(fs::read(restored.path().join("z")).unwrap(), b"text");
}

#[test]
fn restic_reads_a_dump_and_a_directory_whose_tree_is_too_large_to_hold() {
    let fixture = Fixture::new();
    let data = fixture.path("_data");
    for number in 0..2500 {
        symlink("x".repeat(4000), data.join(number.to_string())).unwrap();
    }
    fixture.back_up().unwrap();
    let files = fixture.back_up().unwrap();
    assert_eq!(describe(fixture.restore(&files).unwrap().path()), describe(&data));
    assert_eq!(restic(&fixture, "ls latest").matches("/_data/").count(), 2500);

    let repository = fixture.repository().unwrap();
    let text = "a line\n".repeat(700_000);
    let mut parts = text.as_bytes().chunks(30_000).map(<[u8]>::to_vec);
    Writer::new(&repository, "test", &|| Ok(()))
        .back_up_dump(&mut || Ok(parts.next()), b"{}".into(), OffsetDateTime::now_utc())
        .unwrap();
    assert!(restic(&fixture, "--quiet dump latest /_dump/dump") == text);
    restic(&fixture, "check --read-data");
}
