//! Tests a full disk: reads continue, and writes are rejected until there is room again.

use std::{path::Path, time::Duration};

use kv_client::{Client, Config, ErrorKind, Txn, compare, op};
use test_kit::contains;

use crate::{
    cluster::{leads, text, three},
    disk::Disk,
    process::{KVD, Layout, Member, eventually, has, serves},
    proxies::{TIMEOUT, curl},
    sandbox::{alone, block_on, run},
};

fn client(member: &Member) -> Client {
    let mut config = Config::new([member.client.clone()]);
    config.request_timeout = TIMEOUT;
    Client::new(config).expect("a plain URL")
}

fn reads(member: &Member) {
    eventually("it serves reads", Duration::from_secs(30), || {
        block_on(async {
            client(member).get("k").await.is_ok_and(|pair| pair.is_some_and(|pair| pair.value == "v"))
        })
    });
}

fn put(member: &Member) -> Result<i64, Option<ErrorKind>> {
    block_on(async { client(member).put("k", "v").await.map_err(|error| error.kind()) })
}

#[test]
fn a_full_disk_stops_writes_and_not_reads() {
    alone(|| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let Some(disk) = Disk::new(dir.path(), "disk", 48 << 20) else {
            must_run::skip("no loop device can be mounted here");
            return;
        };
        let mut layout = Layout::new("one", dir.path());
        layout.data = disk.at.join("data");
        let mut member = Member::start(KVD, &layout, &["--initial-cluster", &format!("one={}", layout.peer)]);
        eventually("it serves", Duration::from_secs(30), || put(&member).is_ok());

        let rest = disk.at.join("rest").to_string_lossy().into_owned();
        // `dd` ends when the disk is completely full.
        run("dd", &["if=/dev/zero", &format!("of={rest}"), "bs=64k", "status=none"]);
        assert_eq!(put(&member), Err(Some(ErrorKind::NoSpace)));
        for _ in 0..2 {
            member.restart();
            reads(&member);
            assert_eq!(put(&member), Err(Some(ErrorKind::NoSpace)));
        }
        std::fs::remove_file(rest).expect("it was there");
        eventually("writes go on", Duration::from_secs(30), || put(&member).is_ok());
        member.kill();
    });
}

fn mount_small(at: &Path, size: &str) {
    std::fs::create_dir_all(at).expect("made");
    assert!(run("mount", &["-t", "tmpfs", "-o", &format!("size={size}"), "none", &at.to_string_lossy()]));
}

/// Fills the disk as another program would, and returns the number of bytes that were free.
fn fill(disk: &Path) -> u64 {
    let mut rest = std::fs::File::options().create(true).append(true).open(disk.join("rest")).expect("made");
    let before = rest.metadata().expect("open").len();
    std::io::copy(&mut std::io::repeat(0), &mut rest).expect_err("the disk is small");
    rest.metadata().expect("open").len() - before
}

fn put_large(member: &Member, number: usize) -> Result<i64, Option<ErrorKind>> {
    let key = format!("large/{number:03}");
    let value = vec![number as u8; 900_000];
    block_on(async { client(member).put(key, value).await.map_err(|error| error.kind()) })
}

fn is_healthy(member: &Member) -> bool {
    curl(&member.client, "/health", &[]).ends_with("200")
}

fn reports_full_disk(member: &Member, cause: &str) {
    for path in ["/health", "/readyz"] {
        let answer = curl(&member.client, path, &[]);
        assert!(answer.contains("NOSPACE") && answer.contains(cause) && answer.ends_with("503"), "{answer}");
    }
    assert!(text(&member.client, &["alarm", "list"]).contains("NOSPACE"));
    assert!(text(&member.client, &["endpoint", "status"]).contains(cause));
    let Some(kvctl) = crate::kvctl::program() else { return };
    let health = crate::kvctl::shown(std::process::Command::new(kvctl).args([
        "--endpoints",
        &member.client,
        "endpoint",
        "health",
    ]));
    assert!(health.contains("is unhealthy"), "{health}");
}

/// Deletes a key in a transaction that first checks that the key exists.
fn deletes(member: &Member, key: &str) {
    let txn = Txn::new().when([compare::exists(key.to_owned())]).then([op::delete(key.to_owned())]);
    let done = block_on(async { client(member).txn(txn.or_else([op::put("missing", "")])).await });
    assert!(done.expect("it adds nothing").succeeded);
}

#[test]
fn a_store_that_filled_its_disk_says_so_and_is_recovered_while_it_runs() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    alone(move || {
        mount_small(&layout.data, "48m");
        let mut member = crate::kvctl::alone(&layout, &[]);
        let stored = (0..100).take_while(|number| put_large(&member, *number).is_ok()).count();
        assert!((15..100).contains(&stored), "{stored}");
        assert_eq!(put(&member), Err(Some(ErrorKind::NoSpace)));
        reports_full_disk(&member, "is nearly full");
        // The remaining data is too large for a copy to fit, so the file must be defragmented in place.
        (10..stored).for_each(|number| deletes(&member, &format!("large/{number:03}")));
        let revision = block_on(async { client(&member).status().await }).expect("answers").header;
        text(&member.client, &["compact", &revision.unwrap_or_default().revision.to_string()]);
        let defragmented = text(&member.client, &["defrag", "--command-timeout=60s"]);
        assert!(defragmented.contains("Finished"), "{defragmented}");
        text(&member.client, &["alarm", "disarm"]);
        assert!(is_healthy(&member) && text(&member.client, &["alarm", "list"]).is_empty());
        assert!(put_large(&member, 99).is_ok());
        member.restart();
        serves(&member.client);
        let ninth = block_on(async { client(&member).get("large/009").await }).expect("read");
        assert_eq!(ninth.expect("kept").value, vec![9; 900_000]);
    });
}

#[test]
fn members_with_full_disks_stay_up_and_recover() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let at = dir.path().to_owned();
    alone(move || {
        ["a", "b", "c"].iter().for_each(|name| mount_small(&at.join(name), "96m"));
        let (layouts, mut members) = three(&at, &[]);
        members.iter().for_each(|member| serves(&member.client));
        let mut leader = None;
        eventually("one leads", TIMEOUT, || {
            leader = members.iter().position(leads);
            leader.is_some()
        });
        let full = leader.expect("found");
        let second = (full + 1) % 3;
        let third = (full + 2) % 3;

        eventually("it hands over, and refuses no write meanwhile", TIMEOUT, || {
            fill(&layouts[full].data);
            let written = put(&members[full]);
            assert_ne!(written, Err(Some(ErrorKind::NoSpace)));
            written.is_ok() && !is_healthy(&members[full]) && !leads(&members[full])
        });

        // The other members continue, and write more than the full member's log can hold.
        fill(&layouts[full].data);
        for number in 0..20 {
            eventually("the others write", TIMEOUT, || put_large(&members[second], number).is_ok());
        }
        eventually("it is behind", TIMEOUT, || {
            contains(&curl(&members[full].client, "/health", &[]), "falls behind")
        });
        let saved = text(&members[full].client, &["snapshot", "save", &at.join("stale").to_string_lossy()]);
        assert!(saved.contains("is behind the others"), "{saved}");
        reports_full_disk(&members[full], "is nearly full");
        assert_eq!(text(&members[full].client, &["put", "forwarded", "v"]), "OK\n");
        assert_eq!(text(&members[second].client, &["get", "forwarded"]), "forwarded\nv\n");
        assert!(is_healthy(&members[second]) && !leads(&members[full]));
        assert!(text(&members[third].client, &["alarm", "list"]).contains("NOSPACE"));
        std::fs::remove_file(layouts[full].data.join("rest")).expect("it was there");
        eventually("it catches up", TIMEOUT, || {
            is_healthy(&members[full])
                && text(&members[full].client, &["get", "large/019", "--keys-only"]).contains("019")
        });

        // When the members with free space are not a quorum, the remaining space is reserved for deletions.
        eventually("the third refuses too, and knows why", TIMEOUT, || {
            // Fill the disks on every attempt, because the members first free some space by truncating their logs.
            for at in [full, second] {
                fill(&layouts[at].data);
            }
            std::thread::sleep(Duration::from_millis(500));
            let is_full = |at: &usize| fill(&layouts[*at].data) == 0 && !is_healthy(&members[*at]);
            [full, second].iter().all(is_full) && !is_healthy(&members[third])
        });
        assert_eq!(put(&members[third]), Err(Some(ErrorKind::NoSpace)));
        assert_eq!(put(&members[full]), Err(Some(ErrorKind::NoSpace)));
        reports_full_disk(&members[third], "too few members have room");
        (0..3).for_each(|number| deletes(&members[number], &format!("large/{number:03}")));
        for at in [full, second] {
            std::fs::remove_file(layouts[at].data.join("rest")).expect("it was there");
        }
        eventually("all write again", TIMEOUT, || members.iter().all(|member| put(member).is_ok()));
        assert!(!members.iter_mut().any(Member::has_ended));
    });
}

#[test]
fn beyond_the_quota_deletions_pass_and_defragmenting_shrinks_the_file() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = crate::kvctl::alone(&Layout::new("one", dir.path()), &["--quota-backend-bytes=8000000"]);
    let status = || block_on(async { client(&member).status().await }).expect("answers");
    assert_eq!((0..20).take_while(|number| put_large(&member, *number).is_ok()).count(), 8);
    assert!(status().errors.concat().contains("--quota-backend-bytes"));
    eventually("the file has grown", TIMEOUT, || status().db_size > 7_000_000);
    (1..8).for_each(|number| deletes(&member, &format!("large/{number:03}")));
    text(&member.client, &["compact", &status().header.unwrap_or_default().revision.to_string()]);
    assert!(text(&member.client, &["defrag"]).contains("Finished"));
    assert!(status().db_size < 4_000_000, "{}", status().db_size);
    text(&member.client, &["alarm", "disarm"]);
    assert!(is_healthy(&member) && put(&member).is_ok());
}
