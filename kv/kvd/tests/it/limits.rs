//! Tests that a member rejects too deeply nested requests and excess connections, and keeps serving.

use std::{net::TcpStream, path::Path};

use kv_api::etcdserverpb::{RequestOp, TxnRequest, kv_client::KvClient, request_op::Request};
use kv_client::{Client, Config, op};
use test_kit::{contains, equal};

use crate::{
    cluster::{text, three},
    kvctl::alone,
    process::{KVD, Layout, Member, eventually, has, serves},
    proxies::{TIMEOUT, curl, set_v2},
    sandbox::{self, block_on, run},
};

/// Builds `depth` nested transactions, with these operations innermost.
pub(crate) fn nested(depth: usize, ops: Vec<RequestOp>) -> TxnRequest {
    (1..depth).fold(TxnRequest { success: ops, ..Default::default() }, |inner, _| TxnRequest {
        success: vec![RequestOp { request: Some(Request::RequestTxn(inner)) }],
        ..Default::default()
    })
}

#[test]
fn deep_requests_succeed_or_are_refused_on_every_member() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_, mut members) = three(dir.path(), &["--bcrypt-cost=4"]);
    members.iter().for_each(|member| serves(&member.client));
    for member in &members {
        assert!(set_v2(&member.client, &"a/".repeat(256), "value=v").contains("set"));
        assert!(set_v2(&member.client, &"b/".repeat(257), "value=v").contains("the limit is 256"));
    }
    for line in ["user add root:r", "user grant-role root root", "auth enable"] {
        text(&members[0].client, &line.split(' ').collect::<Vec<_>>());
    }
    for member in &members {
        block_on(async {
            let client = Client::new(Config::new([member.client.clone()])).expect("a plain URL");
            let token = client.log_in("root", "r").await.expect("logged in");
            for depth in 47..=52 {
                let mut request = tonic::Request::new(nested(depth, vec![op::put("k", "v"), op::get("k")]));
                request.metadata_mut().insert("token", token.to_str().expect("text").parse().expect("text"));
                let answer = KvClient::new(client.channel()).txn(request).await;
                assert_eq!(answer.is_ok(), depth <= kv_core::MAX_TXN_DEPTH, "{depth}: {answer:?}");
            }
        });
    }
    members.iter_mut().for_each(Member::restart);
    for member in &members {
        eventually("it serves", TIMEOUT, || {
            equal!(text(&member.client, &["--user=root:r", "get", "k"]), "k\nv\n")
        });
    }
}

/// Checks that data with excessive nesting, which an earlier release accepted, can still be opened.
///
/// The archive has a v2 key that is 400 levels deep, and two nested transactions. The transaction of depth 49 put the
/// key `deep`. The transaction of depth 50 would put `DEEP`, but crashed the earlier release at every start.
#[test]
fn what_an_earlier_release_accepted_opens() {
    if !has("etcdctl") {
        return;
    }
    sandbox::alone(|| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let archive =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/8b7df3c8/kv-too-deep.tar.zst");
        assert!(run(
            "tar",
            &["--zstd", "-xf", &archive.to_string_lossy(), "-C", &dir.path().to_string_lossy()]
        ));
        let peer = "http://127.0.0.1:2380".to_owned();
        let data = dir.path().join("data");
        let member = Member::start(KVD, &Layout { peer, data, ..Layout::new("n1", dir.path()) }, &[]);
        serves(&member.client);
        assert_eq!(text(&member.client, &["get", "", "--prefix"]), "deep\nv\nk\nv\n");
        assert_eq!(text(&member.client, &["put", "k", "w"]), "OK\n");
        assert!(curl(&member.client, "/v2/keys/?recursive=true", &[]).contains("bottom"));
        let deepest = format!("/v2/keys/d{}", "/a".repeat(399));
        assert!(curl(&member.client, &deepest, &["-XDELETE"]).ends_with("200"));
    });
}

#[test]
fn idle_connections_starve_neither_the_log_nor_other_members() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let mut member = alone(&layout, &[]);
    member.restart_with_files("64:200");
    serves(&member.client);
    assert!(curl(&member.client, "/metrics", &[]).contains("\nprocess_max_fds 200\n"));
    block_on(async {
        let mut config = Config::new([member.client.clone()]);
        config.request_timeout = TIMEOUT;
        let client = Client::new(config).expect("a plain URL");
        client.put("k", "v").await.expect("written");
        let connect =
            |_| TcpStream::connect(member.client.trim_start_matches("http://")).expect("it listens");
        let idle: Vec<TcpStream> = (0..250).map(connect).collect();
        eventually("a further client is refused", TIMEOUT, || {
            contains(&curl(&member.client, "/health", &[]), "too many connections")
        });
        assert!(curl(&layout.peer, "/version", &[]).ends_with("200"));
        // More than a segment of the log.
        for _ in 0..13 {
            client.put("k", vec![7; 1_400_000]).await.expect("written");
        }
        drop(idle);
    });
    serves(&member.client);
}
