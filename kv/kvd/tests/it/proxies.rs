//! Tests the `--proxy` and `grpc-proxy` modes, with etcd as the reference where a test runs against both.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use test_kit::{contains, equal};

use crate::{
    cluster::{text, three},
    kvctl::{Running, alone, shown},
    process::{KVD, Layout, Member, etcdctl, eventually, free_port, has, serves},
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs curl, and returns the response body followed by the status.
pub(crate) fn curl(base: &str, path: &str, more: &[&str]) -> String {
    let flags = ["-s", "--noproxy", "*", "--max-time", "30", "-w", "%{http_code}"];
    shown(Command::new("curl").args(flags).args(more).arg(format!("{base}{path}")))
}

pub(crate) fn set_v2(base: &str, key: &str, form: &str) -> String {
    curl(base, &format!("/v2/keys/{key}"), &["-XPUT", "-d", form])
}

#[test]
fn a_v2_proxy_follows_the_cluster_and_remembers_it() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = three(dir.path(), &[]);
    let layout = Layout::new("proxy", dir.path());
    let first = format!("--initial-cluster=a={}", layouts[0].peer);
    let mut proxy = Member::start(KVD, &layout, &["--proxy=on", &first]);
    let url = &layout.client;
    eventually("all are known", TIMEOUT, || {
        equal!(curl(url, "/v2/config/local/proxy", &[]).matches("http").count(), 3)
    });
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| curl(url, "/v2/keys/k?wait=true&waitIndex=1", &[]));
        eventually("it writes", TIMEOUT, || contains(&set_v2(url, "k", "value=one"), "one"));
        assert!(watch.join().expect("ends").contains(r#""value":"one""#));
    });
    members[0].kill();
    eventually("it fails over", TIMEOUT, || set_v2(url, "k", "value=two").ends_with("200"));
    proxy.kill();
    let _proxy = Member::start(KVD, &layout, &["--proxy=readonly", &first]);
    eventually("it finds the others", TIMEOUT, || contains(&curl(url, "/v2/keys/k", &[]), "two"));
    assert!(set_v2(url, "k", "value=three").ends_with("501"));
    members.clear();
    assert!(curl(url, "/v2/keys/k", &[]).ends_with("502"));
}

#[test]
fn a_member_too_many_becomes_a_proxy_or_exits() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = |name| Layout::new(name, dir.path());
    let service = alone(&layout("service"), &[]);
    set_v2(&service.client, "t/_config/size", "value=1");
    // Nothing listens at the URL. A server takes absolute URLs too, so the service can be its own HTTP proxy.
    let url = format!("--discovery=http://127.0.0.1:{}/v2/keys/t", free_port());
    let via = format!("--discovery-proxy={}", service.client);
    let first = Member::start(KVD, &layout("first"), &[&url, &via]);
    serves(&first.client);
    set_v2(&first.client, "k", "value=shared");
    let late = Member::start(KVD, &layout("late"), &[&url, &via]);
    eventually("it forwards", TIMEOUT, || contains(&curl(&late.client, "/v2/keys/k", &[]), "shared"));
    let error =
        Member::start(KVD, &layout("strict"), &[&url, &via, "--discovery-fallback=exit"]).error_output();
    assert!(error.contains("cluster is full"), "{error}");
}

#[test]
fn a_namespace_hides_all_other_keys_as_etcds_does() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    for program in ["etcd", KVD] {
        let dir = tempfile::tempdir().expect("temporary directory");
        let member = alone(&Layout::new("one", dir.path()), &[]);
        let proxy = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(program);
        command.args([
            "grpc-proxy",
            "start",
            "--namespace=app/",
            "--resolver-prefix=_p",
            "--resolver-ttl=60",
        ]);
        command.args([
            "--endpoints",
            &member.client,
            "--listen-addr",
            &proxy,
            "--advertise-client-url",
            &proxy,
        ]);
        let _proxy =
            Running { child: command.current_dir(dir.path()).stderr(Stdio::null()).spawn().expect("starts") };
        eventually("it lists itself", TIMEOUT, || text(&proxy, &["member", "list"]).contains(&proxy));
        text(&member.client, &["put", "outside", "x"]);
        text(&proxy, &["put", "a", "1"]);
        assert_eq!(text(&proxy, &["put", "a", "2", "--prev-kv"]), "OK\na\n1\n", "{program}");
        assert_eq!(text(&member.client, &["get", "app/a"]), "app/a\n2\n");
        assert_eq!(text(&proxy, &["get", "a", "--from-key"]), "a\n2\n");
        assert!(text(&proxy, &["get", "a", "--rev=999"]).contains("future revision"));
        let txn = etcdctl(&proxy, &["txn"], "value(\"a\") = \"2\"\n\nget a\n\n\n");
        assert_eq!(String::from_utf8_lossy(&txn.stdout), "SUCCESS\n\na\n2\n");
        // The watch ends when its command fails.
        assert!(text(&proxy, &["watch", "a", "--rev=1", "--", "false"]).starts_with("PUT\na\n1\n"));
        let large = "x".repeat(300_000);
        etcdctl(&proxy, &["put", "large"], &large);
        assert!(text(&proxy, &["get", "large"]) == format!("large\n{large}\n"));
        assert_eq!(text(&proxy, &["del", "a", "--from-key"]), "2\n");
        assert_eq!(text(&member.client, &["get", "outside"]), "outside\nx\n");
    }
}

#[test]
fn a_grpc_proxy_limits_messages_and_follows_the_members() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) = three(dir.path(), &[]);
    let proxy = format!("127.0.0.1:{}", free_port());
    let log = dir.path().join("log");
    let mut command = Command::new(KVD);
    command.args(["grpc-proxy", "start", "--endpoints", &members[0].client, "--listen-addr", &proxy]);
    command.args(["--max-send-bytes=1000", "--max-recv-bytes=2000", "--endpoints-auto-sync-interval=100ms"]);
    command.args(["--experimental-serializable-ordering=true", "--enable-pprof=false"]);
    let _proxy = Running {
        child: command.stderr(std::fs::File::create(&log).expect("made")).spawn().expect("starts"),
    };
    eventually("it knows all members", TIMEOUT, || {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        members.iter().all(|member| log.contains(&member.client))
    });
    serves(&proxy);
    let large = "x".repeat(3000);
    assert!(text(&proxy, &["put", "large", &large]).contains("trying to send message larger than max"));
    assert_eq!(text(&members[0].client, &["get", "large"]), "");
    text(&members[0].client, &["put", "large", &large]);
    assert!(text(&proxy, &["get", "large"]).contains("received message larger than max"));
    members[0].kill();
    eventually("it uses a member it was not given", TIMEOUT, || {
        equal!(text(&proxy, &["put", "k", "v"]), "OK\n")
    });
    assert!(curl(&proxy, "/proxy/metrics", &[]).contains("process_resident_memory_bytes"));
    assert!(curl(&proxy, "/debug/pprof/", &[]).ends_with("404"));
}
