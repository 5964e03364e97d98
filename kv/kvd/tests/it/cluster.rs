//! Tests a killed leader, a learner and discovery in real three-member clusters, with etcd as the reference.

use std::time::Duration;

use test_kit::{contains, equal};

use crate::process::{KVD, Layout, Member, etcdctl, eventually, has, serves};

pub(crate) fn text(endpoint: &str, args: &[&str]) -> String {
    let output = etcdctl(endpoint, args, "");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

pub(crate) fn three(dir: &std::path::Path, more: &[&str]) -> (Vec<Layout>, Vec<Member>) {
    let layouts: Vec<Layout> = ["a", "b", "c"].iter().map(|name| Layout::new(name, dir)).collect();
    let cluster = layouts.iter().map(|p| format!("{}={}", p.name, p.peer)).collect::<Vec<_>>().join(",");
    let args = [&["--initial-cluster", &cluster][..], more].concat();
    let members = layouts.iter().map(|p| Member::start(KVD, p, &args)).collect();
    (layouts, members)
}

pub(crate) fn leads(member: &Member) -> bool {
    let line = text(&member.client, &["endpoint", "status", "-w", "fields"]);
    let field = |name: &str| {
        let found = line.lines().find_map(|line| line.strip_prefix(&format!("\"{name}\" : ")));
        found.unwrap_or_default().to_owned()
    };
    !field("Leader").is_empty() && field("Leader") == field("MemberID")
}

#[test]
fn a_killed_leader_loses_nothing_and_comes_back() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    for number in 0..20 {
        let at = &members[number % 3].client;
        assert_eq!(text(at, &["put", &format!("k{number}"), "v"]), "OK\n");
    }
    let leader = members.iter().position(leads).expect("one leads");
    members[leader].kill();
    let other = members[(leader + 1) % 3].client.clone();
    eventually("writes go on", Duration::from_secs(20), || {
        equal!(text(&other, &["put", "after", "kill"]), "OK\n")
    });
    members[leader].restart();
    let back = members[leader].client.clone();
    serves(&back);
    let keys = text(&back, &["get", "", "--prefix", "--keys-only"]);
    assert_eq!(keys.lines().filter(|line| !line.is_empty()).count(), 21, "{keys}");
    let hash = |endpoint: &str| text(endpoint, &["endpoint", "hashkv"]).split(", ").nth(1).map(str::to_owned);
    eventually("all have the same history", Duration::from_secs(10), || {
        let hashes: Vec<_> = members.iter().map(|member| hash(&member.client)).collect();
        hashes[0].is_some() && hashes.iter().all(|hash| *hash == hashes[0])
    });
}

#[test]
fn a_killed_leader_is_replaced_before_its_lease_ends() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) = three(dir.path(), &["--election-timeout", "10000"]);
    members.iter().for_each(|member| serves(&member.client));
    let leader = members.iter().position(leads).expect("one leads");
    members[leader].kill();
    let other = members[(leader + 1) % 3].client.clone();
    // If the followers waited for the election timeout, replacing the leader would take at least ten seconds.
    eventually("writes go on", Duration::from_secs(9), || {
        equal!(text(&other, &["put", "after", "kill"]), "OK\n")
    });
}

#[test]
fn a_member_joins_learns_and_votes_and_another_leaves() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let first = Layout::new("first", dir.path());
    let second = Layout::new("second", dir.path());
    let initial_cluster = format!("first={}", first.peer);
    let one = Member::start(KVD, &first, &["--initial-cluster", &initial_cluster]);
    serves(&one.client);
    assert_eq!(text(&one.client, &["put", "k", "v"]), "OK\n");
    let added =
        text(&one.client, &["member", "add", "second", "--learner", &format!("--peer-urls={}", second.peer)]);
    assert!(added.contains("added to cluster"), "{added}");
    let id = added.split_whitespace().nth(1).expect("an id").to_owned();
    let both = format!("{initial_cluster},second={}", second.peer);
    let mut two =
        Member::start(KVD, &second, &["--initial-cluster", &both, "--initial-cluster-state", "existing"]);
    eventually("the learner is promoted", Duration::from_secs(20), || {
        contains(&text(&one.client, &["member", "promote", &id]), "promoted in cluster")
    });
    eventually("it serves reads of its own", Duration::from_secs(20), || {
        equal!(text(&two.client, &["get", "k"]), "k\nv\n")
    });
    let removed = text(&two.client, &["member", "remove", &id]);
    assert!(removed.contains("removed from cluster"), "{removed}");
    eventually("one member is left", Duration::from_secs(20), || {
        text(&one.client, &["member", "list"]).lines().count() == 1
            && text(&one.client, &["put", "k", "w"]) == "OK\n"
    });
    eventually("the removed member exits with 0", Duration::from_secs(30), || {
        equal!(two.exit_code(), Some(0))
    });
}

#[test]
fn a_leader_that_has_removed_itself_can_be_killed_at_once() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [a, b] = ["a", "b"].map(|name| Layout::new(name, dir.path()));
    let both = format!("--initial-cluster=a={},b={}", a.peer, b.peer);
    let mut members = [&a, &b].map(|layout| Member::start(KVD, layout, &[&both]));
    members.iter().for_each(|member| serves(&member.client));
    members.sort_by_key(leads);
    let [follower, leader] = &mut members;
    let listed = text(&leader.client, &["member", "list"]);
    let id =
        listed.lines().find(|line| line.contains(&leader.client)).and_then(|line| line.split(',').next());
    let removed = text(&leader.client, &["member", "remove", id.expect("listed")]);
    leader.kill();
    assert!(removed.contains("removed from cluster"), "{removed}");
    eventually("the other member serves alone", Duration::from_secs(20), || {
        equal!(text(&follower.client, &["put", "k", "v"]), "OK\n")
    });
}

#[test]
fn the_leader_follows_a_member_to_its_new_peer_urls() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    let moving = members.iter().position(|member| !leads(member)).expect("two follow");
    let layout = &layouts[moving];
    let other = members[(moving + 1) % 3].client.clone();
    let listed = text(&other, &["member", "list"]);
    let id = listed.lines().find(|line| line.contains(&layout.peer)).and_then(|line| line.split(',').next());
    // Nothing listens on the first URL.
    let [unused, peer] = [(); 2].map(|()| Layout::new("", dir.path()).peer);
    let urls = format!("--peer-urls={unused},{peer}");
    assert!(text(&other, &["member", "update", id.expect("listed"), &urls]).contains("updated"));
    members[moving].kill();
    let moved = Member::start(KVD, &Layout { peer, ..layout.clone() }, &[]);
    eventually("it is written to", Duration::from_secs(30), || {
        equal!(text(&other, &["put", "k", "v"]), "OK\n")
    });
    eventually("it catches up", Duration::from_secs(30), || {
        equal!(text(&moved.client, &["get", "k", "--consistency=s"]), "k\nv\n")
    });
}

#[test]
fn a_saved_snapshot_begins_a_new_cluster() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let old = Layout::new("old", dir.path());
    let new = Layout::new("new", dir.path());
    let file = dir.path().join("saved").to_string_lossy().into_owned();
    let one = Member::start(KVD, &old, &["--initial-cluster", &format!("old={}", old.peer)]);
    serves(&one.client);
    assert_eq!(text(&one.client, &["put", "k", "v1"]), "OK\n");
    assert_eq!(text(&one.client, &["put", "k", "v2"]), "OK\n");
    // etcdctl can save the snapshot, although it does not understand kvd's format.
    text(&one.client, &["snapshot", "save", &file]);
    let cluster = format!("new={}", new.peer);
    let two = Member::start(KVD, &new, &["--initial-cluster", &cluster, "--initial-snapshot", &file]);
    serves(&two.client);
    assert_eq!(text(&two.client, &["get", "k"]), "k\nv2\n");
    assert_eq!(text(&two.client, &["get", "k", "--rev=2"]), "k\nv1\n");
    let members = text(&two.client, &["member", "list"]);
    assert!(members.contains("new"));

    // The same flags without the snapshot give other ids.
    drop(two);
    std::fs::remove_dir_all(&new.data).expect("it exists");
    let plain = Member::start(KVD, &new, &["--initial-cluster", &cluster]);
    serves(&plain.client);
    assert_ne!(text(&plain.client, &["member", "list"]).split(',').next(), members.split(',').next());
}

fn form_through_discovery(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("registry", dir.path());
    let registry = Member::start(KVD, &layout, &["--initial-cluster", &format!("registry={}", layout.peer)]);
    serves(&registry.client);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let request = format!("{}/new?size=3", registry.client);
    let limit = Duration::from_secs(5);
    let answer = runtime.block_on(kv_client::fetch::fetch(http::Method::GET, &request, None, None, limit));
    let (status, _, url) = answer.expect("answers");
    assert_eq!(status, 200, "{url}");
    let layouts: Vec<Layout> = ["x", "y", "z"].iter().map(|name| Layout::new(name, dir.path())).collect();
    let members: Vec<Member> =
        layouts.iter().map(|p| Member::start(program, p, &["--discovery", &url])).collect();
    serves(&members[0].client);
    assert_eq!(text(&members[1].client, &["put", "found", "each other"]), "OK\n");
    assert_eq!(text(&members[2].client, &["get", "found"]), "found\neach other\n");
    assert_eq!(text(&members[0].client, &["member", "list"]).lines().count(), 3);
}

#[test]
fn three_of_ours_form_a_cluster_through_our_discovery() {
    if has("etcdctl") {
        form_through_discovery(KVD);
    }
}

#[test]
fn three_etcds_form_a_cluster_through_our_discovery() {
    if has("etcdctl") && has("etcd") {
        form_through_discovery("etcd");
    }
}
