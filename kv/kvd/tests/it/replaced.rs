//! Tests members whose disk was replaced. Such a member has lost acknowledged writes, so it must not vote as if it were
//! new. It refuses to run, with a message that explains how to replace the member.

use std::{fs, time::Duration};

use test_kit::contains;

use crate::{
    cluster::{text, three},
    process::{KVD, Layout, Member, etcdctl, eventually, has, serves},
};

fn empty(layout: &Layout) {
    fs::remove_dir_all(&layout.data).expect("it had data");
}

fn is_refused(member: &mut Member) {
    let message = member.error_output();
    let id = message.split("member ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap_or_default();
    assert!(message.contains("has already been bootstrapped"), "{message}");
    assert!(
        message.contains(&format!("etcdctl member remove {id}")) && message.contains("member add"),
        "{message}"
    );
}

/// Waits until the member list shows that a member has started.
fn is_published(endpoint: &str, name: &str) {
    eventually("it is published", Duration::from_secs(30), || {
        let listed = text(endpoint, &["member", "list"]);
        listed.lines().any(|line| line.contains(&format!(" {name}, ")) && line.matches("http").count() == 2)
    });
}

#[test]
fn a_member_without_its_data_is_refused_until_it_is_replaced() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    layouts.iter().for_each(|layout| is_published(&members[0].client, &layout.name));
    assert_eq!(text(&members[0].client, &["put", "k", "v"]), "OK\n");

    members[2].kill();
    empty(&layouts[2]);
    is_refused(&mut members[2]);
    is_refused(&mut members[2]);

    // Restart all members, beginning with the member that has no data.
    members[..2].iter_mut().for_each(Member::kill);
    members[2].restart();
    std::thread::sleep(Duration::from_millis(500));
    members[..2].iter_mut().for_each(Member::restart);
    eventually("it gives up", Duration::from_secs(30), || members[2].has_ended());
    serves(&members[0].client);

    let one = members[0].client.clone();
    let listed = text(&one, &["member", "list"]);
    let id = listed.lines().find(|line| line.contains(" c, ")).and_then(|line| line.split(',').next());
    let removed = text(&one, &["member", "remove", id.expect("listed")]);
    assert!(removed.contains("removed from cluster"), "{removed}");
    assert!(members[2].error_output().contains("was removed from the cluster"));
    eventually("it is added", Duration::from_secs(30), || {
        contains(
            &text(&one, &["member", "add", "c", &format!("--peer-urls={}", layouts[2].peer)]),
            "added to cluster",
        )
    });
    assert!(members[2].error_output().contains("--initial-cluster-state=existing"));
    let cluster = layouts.iter().map(|p| format!("{}={}", p.name, p.peer)).collect::<Vec<_>>().join(",");
    let joins = ["--initial-cluster", &cluster, "--initial-cluster-state", "existing"];
    fs::remove_dir_all(&layouts[2].data).unwrap_or_default();
    let mut new = Member::start(KVD, &layouts[2], &joins);
    serves(&new.client);
    assert_eq!(text(&new.client, &["get", "k", "--consistency=s"]), "k\nv\n");

    is_published(&one, "c");
    new.kill();
    empty(&layouts[2]);
    is_refused(&mut new);
}

#[test]
fn a_first_member_without_its_data_is_stopped_by_the_members_that_joined_it() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [a, b] = ["a", "b"].map(|name| Layout::new(name, dir.path()));
    let alone = format!("--initial-cluster=a={}", a.peer);
    let mut first = Member::start(KVD, &a, &[&alone]);
    serves(&a.client);
    assert!(etcdctl(&a.client, &["member", "add", "b", "--peer-urls", &b.peer], "").status.success());
    let both = format!("{alone},b={}", b.peer);
    let mut second = Member::start(KVD, &b, &[&both, "--initial-cluster-state=existing"]);
    serves(&b.client);
    // Only a voter can lead, and a voter keeps calling the other members.
    let listed = text(&b.client, &["member", "list"]);
    let id = listed.lines().find(|line| line.contains(&b.peer)).and_then(|line| line.split(',').next());
    eventually("the second member leads", Duration::from_secs(30), || {
        etcdctl(&a.client, &["move-leader", id.expect("listed").trim()], "");
        crate::cluster::leads(&second)
    });
    let is_stopped = |member: &mut Member| {
        let message = member.error_output();
        assert!(message.contains("has already been bootstrapped"), "{message}");
    };

    // A member that other hosts can reach listens before it stores anything.
    first.kill();
    empty(&a);
    let reachable = format!("--listen-peer-urls={}", a.peer.replace("127.0.0.1", "0.0.0.0"));
    is_stopped(&mut Member::start(KVD, &a, &[&alone, &reachable, "--election-timeout=20000"]));
    assert!(!a.data.join("member/identity.json").exists());

    // While its peer is down, the member serves. It stops when the peer returns, and stays stopped.
    second.kill();
    first.restart();
    serves(&a.client);
    assert_eq!(text(&a.client, &["put", "meanwhile", "v"]), "OK\n");
    second.restart();
    eventually("the first member stops", Duration::from_secs(30), || first.has_ended());
    second.kill();
    is_stopped(&mut first);

    let _forced = Member::start(KVD, &a, &[&alone, "--force-new-cluster"]);
    serves(&a.client);
    assert_eq!(text(&a.client, &["get", "meanwhile"]), "meanwhile\nv\n");
}

#[test]
fn a_member_that_lost_only_its_log_is_refused_too() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    layouts.iter().for_each(|layout| is_published(&members[0].client, &layout.name));
    members[1].kill();
    fs::remove_dir_all(layouts[1].data.join("member/wal")).expect("it had a log");
    is_refused(&mut members[1]);
}

#[test]
fn a_known_member_of_a_discovered_cluster_is_refused_without_its_data() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("registry", dir.path());
    let registry = Member::start(KVD, &layout, &["--initial-cluster", &format!("registry={}", layout.peer)]);
    serves(&registry.client);
    let url = format!("{}/v2/keys/_etcd/registry/made-by-hand", registry.client);
    let size = format!("{url}/_config/size");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let limit = Duration::from_secs(5);
    let put = kv_client::fetch::fetch(http::Method::PUT, &size, Some("value=2".into()), None, limit);
    assert_eq!(runtime.block_on(put).expect("answers").0, 201);
    let layouts = ["x", "y"].map(|name| Layout::new(name, dir.path()));
    let mut members = layouts.each_ref().map(|layout| Member::start(KVD, layout, &["--discovery", &url]));
    members.iter().for_each(|member| serves(&member.client));
    layouts.iter().for_each(|layout| is_published(&members[0].client, &layout.name));
    members[1].kill();
    empty(&layouts[1]);
    is_refused(&mut members[1]);
}

#[test]
fn no_second_voter_is_added_before_the_first_has_started() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    let add = |endpoint: &str, name: &str| {
        let url = format!("--peer-urls=http://127.0.0.1:{}", crate::process::free_port());
        let output = etcdctl(endpoint, &["member", "add", name, &url], "");
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    };
    eventually("one is added", Duration::from_secs(20), || {
        contains(&add(&members[0].client, "d"), "added to cluster")
    });
    for member in &members {
        let error_output = add(&member.client, "e");
        assert!(error_output.contains("etcdserver: unhealthy cluster"), "{error_output}");
    }
}

#[test]
fn members_are_recognised_by_name_or_address() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [a, b] = ["a", "b"].map(|name| Layout::new(name, dir.path()));
    let by_name = |it: &Layout| it.peer.replace("127.0.0.1", "localhost");
    let cluster = format!("--initial-cluster=a={}", by_name(&a));
    let elsewhere = format!("--initial-advertise-peer-urls={}", a.peer.replace("127.0.0.1", "127.0.0.2"));
    assert!(Member::start(KVD, &a, &[&cluster, &elsewhere]).error_output().contains("but missing from"));

    let _first = Member::start(KVD, &a, &[&cluster]);
    serves(&a.client);
    assert!(etcdctl(&a.client, &["member", "add", "b", "--peer-urls", &by_name(&b)], "").status.success());
    let _second =
        Member::start(KVD, &b, &[&format!("{cluster},b={}", b.peer), "--initial-cluster-state=existing"]);
    serves(&b.client);
}

#[test]
fn all_members_can_be_given_new_urls_before_any_moves() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (mut layouts, members) = three(dir.path(), &[]);
    layouts.iter().for_each(|layout| is_published(&members[0].client, &layout.name));
    let listed = text(&members[0].client, &["member", "list"]);
    for layout in &mut layouts {
        let id =
            listed.lines().find(|line| line.contains(&layout.peer)).and_then(|line| line.split(',').next());
        layout.peer = Layout::new("moved", dir.path()).peer;
        let said =
            text(&members[0].client, &["member", "update", id.expect("listed"), "--peer-urls", &layout.peer]);
        assert!(said.contains("updated"), "{said}");
        // Give the leader time to switch to the new URL.
        std::thread::sleep(Duration::from_secs(1));
    }
    members.iter().for_each(|member| serves(&member.client));
    drop(members);
    let moved: Vec<_> = layouts.iter().map(|layout| Member::start(KVD, layout, &[])).collect();
    moved.iter().for_each(|member| serves(&member.client));
}

#[test]
fn a_member_whose_disk_was_rolled_back_catches_up() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    let data = &layouts[2].data;
    let copy = &dir.path().join("copy");
    members[2].kill();
    serves(&members[0].client);
    assert!(
        std::process::Command::new("cp").arg("-a").args([data, copy]).status().expect("it runs").success()
    );
    members[2].restart();
    serves(&members[2].client);
    assert_eq!(text(&members[2].client, &["put", "k", "v"]), "OK\n");
    assert_eq!(text(&members[2].client, &["get", "k"]), "k\nv\n");
    members[2].kill();
    fs::remove_dir_all(data).and_then(|()| fs::rename(copy, data)).expect("rolled back");
    members[2].restart();
    serves(&members[2].client);
    assert_eq!(text(&members[2].client, &["get", "k"]), "k\nv\n");
}

#[test]
fn a_sole_member_without_its_log_starts_only_by_force() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("a", dir.path());
    let wal_dir = format!("--wal-dir={}/log", dir.path().display());
    let mut member = crate::kvctl::alone(&layout, &[&wal_dir]);
    assert_eq!(text(&member.client, &["put", "k", "v"]), "OK\n");
    // `defrag` makes the member write its state to disk.
    text(&member.client, &["defrag"]);
    member.kill();
    assert!(Member::start(KVD, &layout, &[]).error_output().contains("the --wal-dir that it had"));
    let forced = crate::kvctl::alone(&layout, &["--force-new-cluster"]);
    assert_eq!(text(&forced.client, &["get", "k"]), "k\nv\n");
}

#[test]
fn joining_a_cluster_of_etcds_is_refused() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [a, b] = ["a", "b"].map(|name| Layout::new(name, dir.path()));
    let cluster = format!("--initial-cluster=a={}", a.peer);
    let etcd = Member::start("etcd", &a, &[&cluster]);
    serves(&etcd.client);
    text(&etcd.client, &["member", "add", "b", "--learner", "--peer-urls", &b.peer]);
    let mut ours =
        Member::start(KVD, &b, &[&format!("{cluster},b={}", b.peer), "--initial-cluster-state=existing"]);
    assert!(ours.error_output().contains("that is an etcd"));
}

#[test]
fn clients_pass_over_a_silent_endpoint_and_a_learner() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let [a, b] = ["a", "b"].map(|name| Layout::new(name, dir.path()));
    let _voter = crate::kvctl::alone(&a, &[]);
    text(&a.client, &["member", "add", "b", "--learner", "--peer-urls", &b.peer]);
    let cluster = format!("--initial-cluster=a={},b={}", a.peer, b.peer);
    let _learner = Member::start(KVD, &b, &[&cluster, "--initial-cluster-state=existing"]);
    is_published(&a.client, "b");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let both = format!("{},{}", b.client, a.client);
    let endpoints = format!("--endpoints={},{both}", silent.local_addr().expect("bound"));
    let said = crate::kvctl::shown(std::process::Command::new(kvctl).args([
        &endpoints,
        "--dial-timeout=20s",
        "lease",
        "list",
    ]));
    assert!(said.contains("found 0 leases"), "{said}");
    let refused = text(&b.client, &["put", "k", "v"]);
    assert!(
        refused.contains("code = Unavailable"),
        "the code by which this etcdctl knows a learner: {refused}"
    );
}
