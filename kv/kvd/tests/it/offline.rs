//! Tests the offline commands `backup` and `migrate`, and the handling of data from a newer release.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use crate::{
    cluster::{text, three},
    kvctl::{alone, program, shown},
    process::{Layout, Member, serves},
    proxies::{curl, set_v2},
};

fn run(kvctl: &Path, layout: &Layout, args: &[&str]) -> String {
    let version = if args[0] == "backup" { "2" } else { "3" };
    shown(Command::new(kvctl).env("ETCDCTL_API", version).args(args).arg("--data-dir").arg(&layout.data))
}

#[test]
fn a_backup_of_a_running_member_has_its_last_write() {
    let Some(kvctl) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("old", dir.path());
    let old = alone(&layout, &[]);
    text(&old.client, &["put", "k", "v3"]);
    for (name, flags, v3) in [("whole", &["--with-v3"][..], "k\nv3\n"), ("part", &[], "")] {
        let copy = Layout::new(name, dir.path());
        let args = [&["backup", "--backup-dir", copy.data.to_str().expect("text")], flags].concat();
        set_v2(&old.client, "k", &format!("value={name}"));
        let output = run(&kvctl, &layout, &args);
        assert_eq!(output.contains("--with-v3"), v3.is_empty(), "{output}");
        assert!(run(&kvctl, &layout, &args).contains("not empty"), "{output}");
        let new = alone(&copy, &["--force-new-cluster"]);
        assert!(curl(&new.client, "/v2/keys/k", &[]).contains(name));
        assert_eq!(text(&new.client, &["get", "k"]), v3);
    }
}

#[test]
fn migrated_keys_reach_all_members_once() {
    let Some(kvctl) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    for (key, form) in [("d/a", "value=1"), ("b", "value=2"), ("c", "value=3&ttl=900")] {
        set_v2(&layouts[0].client, key, form);
    }
    members.iter().for_each(|member| serves(&member.client));
    assert!(run(&kvctl, &layouts[0], &["migrate"]).contains("stop it first"));
    members.iter_mut().for_each(Member::kill);
    for at in [0, 2] {
        assert_eq!(
            run(&kvctl, &layouts[at], &["migrate", "--no-ttl", "--wal-dir", ""]),
            "using default transformer\nfinished transforming keys\n"
        );
    }
    members[..2].iter_mut().for_each(Member::restart);
    serves(&layouts[0].client);
    assert_eq!(text(&layouts[1].client, &["get", "/", "--prefix"]), "/b\n2\n/d/a\n1\n");
    text(&layouts[1].client, &["del", "/b"]);
    members[2].restart();
    serves(&layouts[2].client);
    assert_eq!(text(&layouts[2].client, &["get", "/", "--prefix"]), "/d/a\n1\n");

    members[2].kill();
    assert!(
        run(&kvctl, &layouts[2], &["migrate", "--transformer=cat"]).contains("not a sequence of KeyValue")
    );
    let script = dir.path().join("transformer");
    let body = r#"grep -q '"key":"/d/a"' && printf '\6\0\0\0\0\0\0\0\12\1k\52\1v'"#;
    fs::write(&script, format!("#!/bin/sh\n{body}\n")).expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("executable");
    run(&kvctl, &layouts[2], &["migrate", "--transformer", script.to_str().expect("text")]);
    members[2].restart();
    serves(&layouts[2].client);
    assert_eq!(text(&layouts[0].client, &["get", "k"]), "k\nv\n");
}

#[test]
fn data_of_a_newer_release_is_refused_untouched() {
    let Some(kvctl) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let mut member = alone(&layout, &[]);
    member.kill();
    fs::write(layout.data.join("member/format"), "2\n").expect("written");
    let listing = || shown(Command::new("find").arg(dir.path()).args(["-printf", "%p %s %m %C@\n"]));
    let before = listing();
    assert!(member.error_output().contains("has format 2, this version knows up to 1"));
    let target = format!("--backup-dir={}/copy", dir.path().display());
    for args in [&["migrate"][..], &["backup", &target]] {
        assert!(run(&kvctl, &layout, args).contains("has format 2"));
    }
    assert_eq!(listing(), before);
}
