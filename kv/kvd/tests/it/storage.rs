//! Tests the storage, metrics and startup flags on a running member.

use crate::{
    cluster::text,
    kvctl::alone,
    process::{KVD, Layout, Member, etcdctl, eventually, free_port, has},
    proxies::{TIMEOUT, curl},
};

fn logs(file: &str, line: &str) {
    eventually(line, TIMEOUT, || std::fs::read_to_string(file).is_ok_and(|log| log.contains(line)));
}

#[test]
fn calls_are_timed_slow_applies_logged_and_the_state_locked() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let log = dir.path().join("log").display().to_string();
    let flags =
        ["--metrics=extensive", "--memory-mlock", "--warning-apply-duration=1ns", "--log-outputs", &log];
    let member = alone(&Layout::new("one", dir.path()), &flags);
    text(&member.client, &["put", "k", "v"]);
    let page = curl(&member.client, "/metrics", &[]);
    let puts =
        page.lines().find(|line| line.starts_with("grpc_server_handling_seconds_count{grpc_method=\"Put\""));
    assert!(puts.is_some_and(|line| line.ends_with(" 1")), "{puts:?}");
    logs(&log, "apply request took too long");
    eventually("memory is locked", TIMEOUT, || {
        member.status().lines().any(|line| line.starts_with("VmLck") && !line.ends_with(" 0 kB"))
    });
}

#[test]
fn a_member_whose_files_were_deleted_says_so_and_still_gives_a_backup() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let log = dir.path().join("log").display().to_string();
    let layout = Layout::new("one", dir.path());
    let member = alone(&layout, &["--log-outputs", &log]);
    let health_after = |script: &str| {
        let mut shell = std::process::Command::new("sh");
        assert!(
            shell
                .args(["-ec", script])
                .current_dir(layout.data.join("member"))
                .status()
                .expect("runs")
                .success()
        );
        curl(&member.client, "/health", &[])
    };
    assert!(health_after("mv state kept; cp -a kept state").ends_with("503"));
    assert!(health_after("rm -r state; mv kept state").ends_with("200"));
    std::fs::remove_file(layout.data.join("member/state/state.redb")).expect("it exists");
    text(&member.client, &["put", "k", "v"]);
    for path in ["/health", "/readyz"] {
        let answer = curl(&member.client, path, &[]);
        assert!(answer.contains("was deleted") && answer.ends_with("503"), "{answer}");
    }
    logs(&log, "was deleted");
    let backup = dir.path().join("backup").display().to_string();
    assert!(etcdctl(&member.client, &["snapshot", "save", &backup], "").status.success());
}

#[test]
fn defragmenting_at_start_shrinks_the_file_and_keeps_the_data() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let size = || layout.data.join("member/state/state.redb").metadata().expect("it exists").len();
    let mut member = alone(&layout, &["--unsafe-no-fsync", "--backend-batch-limit=1"]);
    for _ in 0..8 {
        assert!(etcdctl(&member.client, &["put", "k"], &"x".repeat(1_000_000)).status.success());
    }
    eventually("the file grows", TIMEOUT, || size() > 8_000_000);
    text(&member.client, &["put", "k", "v"]);
    text(&member.client, &["compact", "10"]);
    let inode = || {
        std::os::unix::fs::MetadataExt::ino(
            &layout.data.join("member/state/state.redb").metadata().expect("it exists"),
        )
    };
    // The compaction reaches the file a moment later.
    eventually("a smaller file replaces it", TIMEOUT, || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        member.kill();
        let before = inode();
        member = alone(&layout, &["--bootstrap-defrag-threshold-megabytes=1", "--backend-batch-limit=1"]);
        inode() != before && size() < 4_000_000
    });
    assert_eq!(text(&member.client, &["get", "k"]), "k\nv\n");
}

#[test]
fn the_wait_for_a_leader_can_be_limited() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("a", dir.path());
    let log = dir.path().join("log").display().to_string();
    let cluster = format!("--initial-cluster=a={},b=http://127.0.0.1:{}", layout.peer, free_port());
    let flags = [&cluster, "--experimental-wait-cluster-ready-timeout=10ms", "--log-outputs", &log];
    let _member = Member::start(KVD, &layout, &flags);
    logs(&log, "timed out waiting for a leader");
}

#[test]
fn a_damaged_or_missing_state_is_refused_with_advice() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let mut member = alone(&layout, &["--backend-batch-limit=1"]);
    text(&member.client, &["put", "k", "a precious value"]);
    let file = layout.data.join("member/state/state.redb");
    let read = || std::fs::read(&file).expect("it exists");
    let places = |bytes: &[u8]| -> Vec<usize> {
        bytes.windows(8).enumerate().filter(|(_, text)| text == b"precious").map(|(at, _)| at).collect()
    };
    eventually("it is stored", TIMEOUT, || !places(&read()).is_empty());
    // The first log entry is purged shortly after the state is first stored.
    text(&member.client, &["get", "k"]);
    std::thread::sleep(std::time::Duration::from_millis(500));
    member.terminate();
    eventually("it ends", TIMEOUT, || member.has_ended());
    let whole = read();
    let mut flipped = whole.clone();
    places(&whole).into_iter().for_each(|at| flipped[at] ^= 1);
    for (bytes, problem) in [
        (&flipped[..], "is damaged"),
        (&whole[..whole.len() / 2], "is damaged"),
        (b"junk", "is damaged"),
        (b"", "emptied"),
    ] {
        std::fs::write(&file, bytes).expect("written");
        let error = member.error_output();
        assert!(error.contains(problem) && error.contains("replace this member"), "{error}");
    }
    std::fs::remove_file(&file).expect("removed");
    assert!(member.error_output().contains("was deleted"));
}
