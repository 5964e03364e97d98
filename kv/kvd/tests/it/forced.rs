//! Tests `--force-new-cluster`: a surviving member continues alone, and the cluster grows again.

use std::time::Duration;

use crate::{
    cluster::{text, three},
    process::{KVD, Layout, Member, eventually, has, serves},
};

fn ids(endpoint: &str) -> Vec<String> {
    let listed = text(endpoint, &["member", "list"]);
    listed.lines().filter_map(|line| line.split(',').next().map(str::to_owned)).collect()
}

#[test]
fn the_last_member_goes_on_without_the_others_and_takes_new_ones() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    assert_eq!(text(&members[0].client, &["put", "k", "v"]), "OK\n");
    let known = text(&members[2].client, &["endpoint", "status", "-w", "fields"]);
    let cluster = known.lines().find(|line| line.starts_with("\"ClusterID\"")).expect("reported").to_owned();
    members.iter_mut().for_each(Member::send_kill);
    members.iter_mut().for_each(Member::kill);

    let mut last = Member::start(KVD, &layouts[2], &["--force-new-cluster"]);
    serves(&last.client);
    assert_eq!(text(&last.client, &["get", "k"]), "k\nv\n");
    assert_eq!(ids(&last.client).len(), 1);
    assert!(
        text(&last.client, &["endpoint", "status", "-w", "fields"]).contains(&cluster),
        "another cluster"
    );

    // The member remains a cluster of one, even without the flag. The other two still form a quorum of the old cluster,
    // but must stop.
    last.kill();
    let last = Member::start(KVD, &layouts[2], &[]);
    serves(&last.client);
    assert_eq!(text(&last.client, &["put", "after", "disaster"]), "OK\n");
    members[..2].iter_mut().for_each(Member::restart);
    eventually("the others stop", Duration::from_secs(30), || members[..2].iter_mut().all(Member::has_ended));
    assert_eq!(text(&last.client, &["get", "k"]), "k\nv\n");
    assert_eq!(text(&last.client, &["get", "after"]), "after\ndisaster\n");
    members.iter_mut().for_each(Member::kill);

    let new = Layout::new("new", dir.path());
    let added = text(&last.client, &["member", "add", "new", &format!("--peer-urls={}", new.peer)]);
    assert!(added.contains("added to cluster"), "{added}");
    let both = format!("c={},new={}", layouts[2].peer, new.peer);
    let new = Member::start(KVD, &new, &["--initial-cluster", &both, "--initial-cluster-state=existing"]);
    serves(&new.client);
    assert_eq!(text(&new.client, &["get", "after", "--consistency=s"]), "after\ndisaster\n");
}

#[test]
fn a_member_that_joins_a_restored_cluster_gets_what_the_snapshot_held() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layouts = ["old", "first", "second"].map(|name| Layout::new(name, dir.path()));
    let file = dir.path().join("saved").to_string_lossy().into_owned();
    let named = |layout: &Layout| format!("{}={}", layout.name, layout.peer);
    let old = Member::start(KVD, &layouts[0], &["--initial-cluster", &named(&layouts[0])]);
    serves(&old.client);
    assert_eq!(text(&old.client, &["put", "k", "v"]), "OK\n");
    text(&old.client, &["snapshot", "save", &file]);

    let cluster = named(&layouts[1]);
    let first =
        Member::start(KVD, &layouts[1], &["--initial-cluster", &cluster, "--initial-snapshot", &file]);
    serves(&first.client);
    let url = format!("--peer-urls={}", layouts[2].peer);
    assert!(text(&first.client, &["member", "add", "second", &url]).contains("added to cluster"));
    let cluster = format!("{cluster},{}", named(&layouts[2]));
    let joins = ["--initial-cluster", &cluster, "--initial-cluster-state=existing"];
    let second = Member::start(KVD, &layouts[2], &joins);
    serves(&second.client);
    assert_eq!(text(&second.client, &["get", "k", "--consistency=s"]), "k\nv\n");
}

/// Asserts that the revision rose from 2 to 1002, that the key is unchanged, and that a watch from an earlier revision
/// is rejected as compacted.
fn assert_bumped(member: &Member) {
    serves(&member.client);
    let pair = text(&member.client, &["get", "k", "-w", "fields"]);
    assert!(pair.contains("\"Revision\" : 1002\n") && pair.contains("\"ModRevision\" : 2\n"), "{pair}");
    assert!(text(&member.client, &["watch", "k", "--rev=500"]).contains("has been compacted"));
}

#[test]
fn a_bumped_revision_makes_watchers_list_again() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let [old, restored, seeded] = ["old", "restored", "seeded"].map(|name| Layout::new(name, dir.path()));
    let file = dir.path().join("saved").display().to_string();
    let mut member = crate::kvctl::alone(&old, &[]);
    assert_eq!(text(&member.client, &["put", "k", "v"]), "OK\n");
    text(&member.client, &["snapshot", "save", &file]);
    member.kill();

    assert!(Member::start(KVD, &old, &["--bump-revision=1000"]).error_output().contains("it needs"));
    assert_bumped(&Member::start(KVD, &old, &["--force-new-cluster", "--bump-revision=1000"]));
    assert_bumped(&Member::start(KVD, &old, &[]));
    assert_bumped(&crate::kvctl::alone(&seeded, &["--initial-snapshot", &file, "--bump-revision=1000"]));

    let restore = |more: &[&str]| {
        let mut command = std::process::Command::new(&kvctl);
        command.args(["snapshot", "restore", &file, "--name=restored", "--data-dir"]).arg(&restored.data);
        command.arg(format!("--initial-cluster=restored={}", restored.peer));
        crate::kvctl::shown(command.args(["--initial-advertise-peer-urls", &restored.peer]).args(more))
    };
    for half in ["--bump-revision=1000", "--mark-compacted"] {
        assert!(restore(&[half]).contains("--mark-compacted required"));
    }
    assert!(restore(&["--bump-revision=1000", "--mark-compacted"]).contains("restored snapshot"));
    for _ in 0..2 {
        assert_bumped(&Member::start(KVD, &restored, &[]));
    }
}

#[test]
fn a_snapshot_of_kubernetes_is_bumped_unless_that_is_turned_off() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let file = dir.path().join("saved").display().to_string();
    let member = crate::kvctl::alone(&Layout::new("old", dir.path()), &[]);
    text(&member.client, &["put", "/registry/namespaces/default", "v"]);
    text(&member.client, &["snapshot", "save", &file]);
    for (name, flags, bump) in
        [("bumped", &[][..], "bump-revision: 1000000000"), ("plain", &["--bump-revision=0"], "")]
    {
        let data = dir.path().join(name);
        let mut command = std::process::Command::new(&kvctl);
        crate::kvctl::shown(
            command.args(["snapshot", "restore", &file]).args(flags).arg("--data-dir").arg(&data),
        );
        let description =
            std::fs::read_to_string(kv_api::restored::Restored::member(&data)).expect("it is restored");
        assert_eq!(description.lines().find(|line| line.starts_with("bump")).unwrap_or_default(), bump);
    }
}
