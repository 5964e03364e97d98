//! Tests adding and removing shares, sharing single files, and replacing a share's source.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::symlink;

use crate::mounted::{Mounted, as_user, bind, sh};

#[test]
fn a_source_that_is_made_again_is_served_again() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let top = dir.here.parent().expect("a parent");
    assert_eq!(sh(&dir.there, "ls; test ! -e f"), "deep\nsecret\n");
    for (script, expected) in [
        ("rm -rf here; mkdir here; echo 1 > here/f", "f\n1\n"),
        ("echo 22 > here/f; touch here/g", "f\ng\n22\n"),
        ("mv here moved; echo 333 > moved/f", "f\ng\n333\n"),
        ("mkdir here; echo 4 > here/f", "f\n4\n"),
    ] {
        sh(top, script);
        dir.settle();
        assert_eq!(sh(&dir.there, "ls; cat f"), expected, "{script}");
    }
}

#[test]
fn a_single_file_is_followed_and_its_neighbours_stay_out_of_reach() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let server = dir.server.as_ref().expect("virtiofs");
    let other = dir.beside("other");
    sh(&other, "echo 1 > config; echo private > neighbour");
    server.add(7, &other.join("config"), false, &[]).expect("shared");
    assert_eq!(as_user(0, || sh(&dir.root, "ls; cat 7; echo 2 >> 7")), "1\n7\n1\n");
    for (script, expected) in [
        ("echo 3 >> config", "6\n1\n2\n3\n"),
        ("echo new > saved; mv saved config", "4\nnew\n"),
        ("ln -sf neighbour config", "4\nnew\n"),
    ] {
        sh(&other, script);
        dir.settle();
        assert_eq!(as_user(0, || sh(&dir.root, "stat -c %s 7; cat 7")), expected, "{script}");
    }
    assert!(server.add(8, &other.join("config"), false, &[]).is_err(), "a link is not followed");
    assert!(server.add(7, &other, false, &[]).is_err(), "the number is taken");
}

#[test]
fn overlapping_shares_agree_and_a_removed_one_is_closed() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let server = dir.server.as_ref().expect("virtiofs");
    let inner = dir.root.join("2");
    dir.change("mkdir sub; echo 1 > sub/f; touch sub/alone");
    server.add(2, &dir.here("sub"), false, &[]).expect("shared");
    let mut alone = as_user(0, || File::options().write(true).open(inner.join("alone"))).expect("open");
    let lock = File::open(dir.there("sub/f")).expect("open");
    lock.lock().expect("locked");
    assert!(as_user(0, || File::open(inner.join("f"))).expect("open").try_lock().is_err());
    assert!(!dir.there("sub/new").exists());
    as_user(0, || sh(&inner, "echo 2 > new"));
    dir.settle();
    assert_eq!(sh(&dir.there, "cat sub/new"), "2\n");

    // One share must not be able to redirect another.
    fs::rename(dir.there("sub"), dir.there("old")).expect("renamed");
    symlink(dir.beside("outside"), dir.there("sub")).expect("linked");
    dir.settle();
    assert_eq!(as_user(0, || sh(&inner, "ls")), "alone\nf\nnew\n");

    server.remove(2);
    assert!(alone.write_all(b"x").is_err());
    assert!(!as_user(0, || inner.exists()));
}

#[test]
fn a_file_that_is_mounted_out_of_a_share_follows_an_editors_saves() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let bound = dir.there.with_file_name("bound");
    dir.change("echo 1 > f; touch ../bound");
    bind(&dir.there("f"), &bound);
    assert_eq!(fs::read_to_string(&bound).expect("read"), "1\n");
    for script in ["rm f; echo longer > f", "echo longer still > g; mv g f", "echo 2 > f"] {
        dir.change(script);
        // Read without a `stat`, which would refresh the size.
        let mut bytes = [0; 100];
        let length = File::open(&bound).and_then(|mut file| file.read(&mut bytes)).expect("read");
        assert_eq!(bytes[..length], fs::read(dir.here("f")).expect("read"), "{script}");
    }
}
