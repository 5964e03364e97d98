//! Tests etcd's less common flags: v3 discovery, JSON logs, limits and corruption checks.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
};

use test_kit::contains;

use crate::{
    cluster::{text, three},
    kvctl::{alone, program, shown},
    process::{KVD, Layout, Member, eventually, free_port, has, serves},
    proxies::{TIMEOUT, curl, set_v2},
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
    assert!(start("c", "t").error_output().contains("cluster is full"));
    assert!(start("d", "other").error_output().contains("size key not found"));
}

#[test]
fn logs_learners_sockets_and_metrics_follow_their_flags() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [log, socket] = ["log", "localhost:0"].map(|name| dir.path().join(name).display().to_string());
    let layout = Layout::new("one", dir.path());
    let listen = format!("--listen-client-urls={},unixs://{socket}", layout.client);
    let flags =
        ["--logger=zap", "--log-outputs", &log, "--experimental-max-learners=2", "--auto-tls", &listen];
    let member = alone(&layout, &flags);
    let added = ["b", "c", "d"].map(|name| {
        let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
        text(&member.client, &["member", "add", name, "--learner", &url]).contains("added to cluster")
    });
    assert_eq!(added, [true, true, false]);
    for key in ["a", "b", "c"] {
        text(&member.client, &["put", key, "v"]);
    }
    let page = curl("https://localhost", "/metrics", &["-k", "--unix-socket", &socket]);
    for name in [
        "mvcc_keys_total",
        "slow_read_indexes_total",
        "defrag_duration_seconds",
        "store_expires_total",
        "store_reads_total",
        "store_writes_total",
    ] {
        assert!(page.contains(name), "{name}: {page}");
    }
    assert!(page.contains("etcd_debugging_mvcc_keys_total 3\n"), "{page}");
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
    // In a cluster of two, every entry needs both members, so neither falls behind and gets repaired by the other's
    // snapshot.
    let pair = |name: &str, files: [&str; 2]| {
        let layouts = ["a", "b"].map(|member| Layout::new(member, &dir.path().join(name)));
        let cluster = layouts.each_ref().map(|it| format!("{}={}", it.name, it.peer)).join(",");
        let checks = ["--experimental-corrupt-check-time=1s", "--experimental-initial-corrupt-check"];
        // With the default token, members with different snapshots would not form a cluster.
        let token = ["--initial-cluster-token", "chosen"];
        [0, 1].map(|at| {
            Member::start(
                KVD,
                &layouts[at],
                &[checks, token, ["--initial-cluster", &cluster], ["--initial-snapshot", files[at]]].concat(),
            )
        })
    };
    let mut equal = pair("equal", [&good, &good]);
    let mut unequal = pair("unequal", [&good, &bad]);
    for member in &unequal {
        eventually("reads fail", TIMEOUT, || {
            contains(&text(&member.client, &["get", "k"]), "corrupt cluster")
        });
    }
    assert!(text(&unequal[0].client, &["alarm", "list"]).contains("CORRUPT"));
    assert!(unequal[1].error_output().contains("found data inconsistency with peers"));
    serves(&equal[1].client);
    equal[1].restart();
    serves(&equal[1].client);
}

#[test]
fn scripts_get_etcds_headers_plain_tokens_and_no_quota_below_zero() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &["--quota-backend-bytes=-1", "--cors=*"]);
    assert_eq!(text(&member.client, &["put", "k", "v"]), "OK\n");
    assert!(curl(&member.client, "/v2/keys/", &["-i"]).contains("X-Etcd-Index: "));
    let head = curl(&member.client, "/v2/keys/", &["-i", "-H", "Origin: http://a.test"]);
    assert!(head.contains("Access-Control-Allow-Origin: *"), "{head}");
    let token = curl(&member.client, "/v1/clusters", &["-XPOST"]);
    assert!(token.len() > 20 && token.chars().all(|digit| digit.is_ascii_hexdigit()), "{token}");
}

#[test]
fn the_log_has_etcds_ready_lines_and_names_what_has_no_effect() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let log = dir.path().join("log").display().to_string();
    let flags = ["--log-outputs", &log, "--max-snapshots=5"];
    let _member = Member::start(KVD, &Layout::new("one", dir.path()), &flags);
    for line in [
        "enabled capabilities for version",
        "published",
        "became leader at term",
        "ready to serve client requests",
        "--auto-compaction-retention=0 keeps it",
        "--max-snapshots has no effect here: there are no snapshot files",
    ] {
        eventually(line, TIMEOUT, || std::fs::read_to_string(&log).is_ok_and(|log| log.contains(line)));
    }
}

#[test]
fn proxies_name_flags_without_effect() {
    let endpoints = format!("--endpoints=127.0.0.1:{}", free_port());
    for (proxy, flag) in [("grpc-proxy", "--experimental-leasing-prefix"), ("gateway", "--trusted-ca-file")] {
        // The invalid listen address makes the proxy exit.
        let log = shown(Command::new(KVD).args([
            proxy,
            "start",
            &endpoints,
            "--listen-addr=127.0.0.1:x",
            flag,
            "1",
        ]));
        assert!(log.contains(&format!("{flag} has no effect")), "{log}");
    }
}

#[test]
fn v2_writes_obey_users_and_the_quota() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &["--quota-backend-bytes=20000", "--bcrypt-cost=4"]);
    text(&member.client, &["user", "add", "root:secret"]);
    text(&member.client, &["auth", "enable"]);
    let anonymous = [
        set_v2(&member.client, "k", "value=v"),
        curl(&member.client, "/new", &[]),
        curl(&member.client, "/v1/clusters", &["-XPOST"]),
    ];
    assert!(anonymous.iter().all(|response| response.ends_with("401")), "{anonymous:?}");
    let form = format!("value={}", "v".repeat(8000));
    let append = || curl(&member.client, "/v2/keys/queue", &["-u", "root:secret", "-d", &form]);
    assert!(append().ends_with("201"));
    assert!((0..4).any(|_| append().contains("database space exceeded")));
}

#[test]
fn member_add_leaves_unnamed_members_out_of_the_initial_cluster() {
    let Some(kvctl) = program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &["--max-learners=2"]);
    let [_, output] = ["b", "c"].map(|name| {
        let url = format!("--peer-urls=http://127.0.0.1:{}", free_port());
        shown(Command::new(&kvctl).args([
            "--endpoints",
            &member.client,
            "member",
            "add",
            name,
            "--learner",
            &url,
        ]))
    });
    let cluster = output.lines().find(|line| line.starts_with("ETCD_INITIAL_CLUSTER=")).expect(&output);
    assert!(
        cluster.contains("one=") && cluster.contains("c=") && cluster.split(',').count() == 2,
        "{cluster}"
    );
}

#[test]
fn a_client_that_pings_too_often_is_sent_away() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = alone(&Layout::new("one", dir.path()), &["--grpc-keepalive-min-time=1h"]);
    let mut stream = TcpStream::connect(member.client.trim_start_matches("http://")).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let settings = b"\0\0\0\x04\0\0\0\0\0";
    let ping = b"\0\0\x08\x06\0\0\0\0\0pingping";
    stream
        .write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], settings, &ping.repeat(4)].concat())
        .expect("sent");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("the member closes the connection");
    assert!(answer.ends_with(b"\x0btoo_many_pings"), "{answer:?}");
    assert_eq!(text(&member.client, &["put", "k", "v"]), "OK\n");
}

#[test]
fn without_pre_vote_a_lone_member_keeps_raising_its_term() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) =
        three(dir.path(), &["--pre-vote=false", "--heartbeat-interval=50", "--election-timeout=400"]);
    members.iter().for_each(|member| serves(&member.client));
    let term = |member: &Member| {
        let page = curl(&member.client, "/debug/vars", &[]);
        let variables: serde_json::Value =
            serde_json::from_str(page.trim_end_matches("200")).unwrap_or_default();
        variables["raft.status"]["term"].as_u64().unwrap_or(0)
    };
    let before = term(&members[0]);
    members.truncate(1);
    members[0].restart();
    eventually("it holds elections", TIMEOUT, || term(&members[0]) > before + 3);
}

#[test]
fn the_stage_write_only_refuses_v2_keys() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    drop(alone(&layout, &["--v2-deprecation=write-only"]));
    let mut member = alone(&layout, &[]);
    set_v2(&member.client, "k", "value=v");
    member.terminate();
    eventually("it ends", TIMEOUT, || member.has_ended());
    let error = Member::start(KVD, &layout, &["--v2-deprecation=write-only"]).error_output();
    assert!(error.contains("disallowed custom content in v2store"), "{error}");
    alone(&layout, &["--v2-deprecation=write-only-skip-check"]);
}
