//! What etcd's less common flags do: v3 discovery, JSON logs, limits, corruption checks.

use crate::{
    cluster::text,
    kvctl::alone,
    process::{KVD, Layout, Member, eventually, free_port, has, serves},
    proxies::{TIMEOUT, curl},
};

#[test]
fn members_find_each_other_in_a_v3_store_with_users() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let service = alone(&Layout::new("service", dir.path()), &["--bcrypt-cost=4"]);
    text(&service.client, &["put", "/_etcd/registry/t/_config/size", "2"]);
    text(&service.client, &["user", "add", "root:secret"]);
    assert!(text(&service.client, &["auth", "enable"]).contains("Enabled"));
    let start = |name, token| {
        let flags = [
            "--discovery-endpoints",
            &service.client,
            "--discovery-token",
            token,
            "--discovery-user=root:secret",
        ];
        Member::start(KVD, &Layout::new(name, dir.path()), &flags)
    };
    let members = [start("a", "t"), start("b", "t")];
    serves(&members[0].client);
    assert_eq!(text(&members[0].client, &["member", "list"]).lines().count(), 2);
    assert!(start("c", "t").refusal().contains("cluster is full"));
    assert!(start("d", "other").refusal().contains("size key not found"));
}

#[test]
fn logs_learners_sockets_and_metrics_follow_their_flags() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [log, socket] = ["log", "metrics:0"].map(|name| dir.path().join(name).display().to_string());
    let metrics = format!("--listen-metrics-urls=unixs://{socket}");
    let flags =
        ["--logger=zap", "--log-outputs", &log, "--experimental-max-learners=2", "--auto-tls", &metrics];
    let member = alone(&Layout::new("one", dir.path()), &flags);
    let added = ["b", "c", "d"].map(|name| {
        let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
        text(&member.client, &["member", "add", name, "--learner", &url]).contains("added to cluster")
    });
    assert_eq!(added, [true, true, false]);
    let page = curl("https://localhost", "/metrics", &["-k", "--unix-socket", &socket]);
    for name in
        ["mvcc_keys_total", "slow_read_indexes_total", "defrag_duration_seconds", "store_expires_total"]
    {
        assert!(page.contains(name), "{name}: {page}");
    }
    drop(member);
    let log = std::fs::read_to_string(log).expect("written");
    let lines: Vec<serde_json::Value> =
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let ready = lines.iter().find(|line| line["msg"] == "ready to serve client requests").expect("logged");
    assert!(ready["level"] == "info" && ready["ts"].is_string() && ready["member"].is_string(), "{ready}");
}

#[test]
fn members_restored_from_different_snapshots_are_found_out() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [good, bad] = ["good", "bad"].map(|name| {
        let member = alone(&Layout::new(name, dir.path()), &[]);
        let file = dir.path().join(format!("{name}.db")).display().to_string();
        text(&member.client, &["put", "k", name]);
        text(&member.client, &["snapshot", "save", &file]);
        file
    });
    // Of two members each is needed from the first entry on, so neither is repaired by the other's state.
    let pair = |name: &str, files: [&str; 2]| {
        let layouts = ["a", "b"].map(|member| Layout::new(member, &dir.path().join(name)));
        let cluster = layouts.each_ref().map(|it| format!("{}={}", it.name, it.peer)).join(",");
        let checks = ["--experimental-corrupt-check-time=1s", "--experimental-initial-corrupt-check"];
        [0, 1].map(|at| {
            Member::start(
                KVD,
                &layouts[at],
                &[checks, ["--initial-cluster", &cluster], ["--initial-snapshot", files[at]]].concat(),
            )
        })
    };
    let (mut equal, mut unequal) = (pair("equal", [&good, &good]), pair("unequal", [&good, &bad]));
    for member in &unequal {
        eventually("reads fail", TIMEOUT, || text(&member.client, &["get", "k"]).contains("corrupt cluster"));
    }
    assert!(text(&unequal[0].client, &["alarm", "list"]).contains("CORRUPT"));
    assert!(unequal[1].refusal().contains("found data inconsistency with peers"));
    serves(&equal[1].client);
    equal[1].restart();
    serves(&equal[1].client);
}
