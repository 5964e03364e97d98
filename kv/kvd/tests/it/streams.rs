//! Tests clients that send many requests before reading, and the client metrics in /metrics.

use std::{collections::BTreeMap, time::Duration};

use kv_client::{Client, Config, pb};
use pb::{WatchCreateRequest, WatchRequest, watch_client::WatchClient, watch_request::RequestUnion};
use tokio::time::{sleep, timeout};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};

use crate::process::{KVD, Layout, Member};

const TIMEOUT: Duration = Duration::from_secs(30);

async fn alone(dir: &std::path::Path) -> (Member, Client) {
    let layout = Layout::new("one", dir);
    let member = Member::start(KVD, &layout, &["--initial-cluster", &format!("one={}", layout.peer)]);
    let mut config = Config::new([member.client.clone()]);
    config.request_timeout = TIMEOUT;
    let client = Client::new(config).expect("a URL");
    let serves = async {
        while client.get("up?").await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(TIMEOUT, serves).await.expect("it serves");
    (member, client)
}

#[tokio::test]
async fn pipelined_requests_all_get_responses() {
    const WATCHES: i64 = 1500;
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_member, client) = alone(dir.path()).await;
    let (requests, receiver) = tokio::sync::mpsc::channel(WATCHES as usize);
    for _ in 0..WATCHES {
        let create = WatchCreateRequest { key: "k".into(), ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(request).await.expect("room");
    }
    let mut watch = WatchClient::new(client.channel());
    let mut responses =
        watch.watch(ReceiverStream::new(receiver)).await.expect("a stream of watches").into_inner();
    // Answers pile up, as far as there is room for them.
    sleep(Duration::from_secs(1)).await;
    let mut reported = BTreeMap::<i64, usize>::new();
    let mut created = 0;
    while created < WATCHES {
        let response = timeout(TIMEOUT, responses.message()).await.expect("no answer is lost");
        let response = response.expect("the stream holds").expect("and goes on");
        assert!(response.created && !response.canceled, "{response:?}");
        assert_eq!(response.watch_id, created, "ids in order");
        created += 1;
    }
    let revision = client.put("k", "v").await.expect("put");
    while reported.len() < WATCHES as usize {
        let response = timeout(TIMEOUT, responses.message()).await.expect("every watch is notified");
        let response = response.expect("the stream holds").expect("and goes on");
        for event in &response.events {
            assert_eq!(event.kv.as_ref().map(|pair| pair.mod_revision), Some(revision));
        }
        *reported.entry(response.watch_id).or_default() += response.events.len();
    }
    assert!(reported.values().all(|events| *events == 1), "each is notified once");
}

/// Checks delivery under overload: more events are pending than the watch hub delivers in one batch, and there are more
/// watches than a stream's queue has room for.
#[tokio::test]
async fn many_watches_get_every_event_once_and_in_order() {
    const WATCHES: usize = 600;
    const KEYS: usize = 100;
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_member, client) = alone(dir.path()).await;
    let create = WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::iter(vec![create; WATCHES]).chain(futures_util::stream::pending());
    let mut responses =
        WatchClient::new(client.channel()).watch(requests).await.expect("a stream").into_inner();
    let mut next = async || {
        let response = timeout(TIMEOUT, responses.message()).await.expect("nothing is lost");
        response.expect("the stream holds").expect("and goes on")
    };
    for _ in 0..WATCHES {
        assert!(next().await.created);
    }
    let key = |number: usize| format!("k{number}");
    let puts = (0..KEYS).map(|number| kv_client::op::put(key(number), "v"));
    client.txn(kv_client::Txn::new().then(puts)).await.expect("written");
    client.put(key(KEYS), "v").await.expect("written");
    let mut seen = vec![0; WATCHES];
    while seen.iter().any(|events| *events <= KEYS) {
        let response = next().await;
        for pair in response.events.into_iter().filter_map(|event| event.kv) {
            let seen = &mut seen[response.watch_id as usize];
            assert_eq!(pair.key, key(*seen), "watch {}", response.watch_id);
            *seen += 1;
        }
    }
}

#[tokio::test]
async fn a_watch_of_quiet_keys_resumes_behind_a_long_history_of_others() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_member, client) = alone(dir.path()).await;
    client.put("quiet/a", "old").await.expect("written");
    let first = client.put("quiet/b", "1").await.expect("written");
    for _ in 0..11 {
        let puts = (0..100).map(|_| client.put("busy", "v"));
        futures_util::future::try_join_all(puts).await.expect("written");
    }
    client.delete("quiet/b").await.expect("deleted");
    let options = kv_client::WatchOptions::prefix("quiet/").from_revision(first);
    let mut watcher = client.watch(options).await.expect("a watch");
    client.put("quiet/a", "new").await.expect("written");
    let mut values = Vec::new();
    while values.len() < 3 {
        let watched = timeout(TIMEOUT, watcher.next()).await.expect("nothing is lost").expect("it goes on");
        values.extend(watched.events.into_iter().filter_map(|event| event.kv).map(|pair| pair.value));
    }
    assert_eq!(values, ["1", "", "new"]);
}

#[tokio::test]
async fn the_id_of_a_canceled_watch_does_not_come_back() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_member, client) = alone(dir.path()).await;
    let (requests, receiver) = tokio::sync::mpsc::channel(8);
    let create = || {
        let create = WatchCreateRequest { key: "k".into(), ..Default::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let cancel = pb::WatchCancelRequest { watch_id: 0 };
    let cancel = WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) };
    for request in [create(), cancel, create()] {
        requests.send(request).await.expect("room");
    }
    let mut watch = WatchClient::new(client.channel());
    let mut responses =
        watch.watch(ReceiverStream::new(receiver)).await.expect("a stream of watches").into_inner();
    let mut seen = Vec::new();
    for _ in 0..3 {
        let response = timeout(TIMEOUT, responses.message()).await.expect("an answer");
        let response = response.expect("the stream holds").expect("and goes on");
        seen.push((response.watch_id, response.created, response.canceled));
    }
    assert_eq!(seen, [(0, true, false), (0, false, true), (1, true, false)]);
}

#[tokio::test]
async fn progress_is_not_reported_before_a_watch_begins() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_member, client) = alone(dir.path()).await;
    let requests = [
        RequestUnion::CreateRequest(WatchCreateRequest {
            key: "k".into(),
            start_revision: 1000,
            ..Default::default()
        }),
        RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
        RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }),
    ];
    let requests = tokio_stream::iter(requests.map(|it| WatchRequest { request_union: Some(it) }));
    let mut watch = WatchClient::new(client.channel());
    let mut responses =
        watch.watch(requests.chain(futures_util::stream::pending())).await.expect("a stream").into_inner();
    for expected in [(true, false), (false, true)] {
        let response = timeout(TIMEOUT, responses.message()).await.expect("an answer");
        assert_eq!(response.expect("the stream holds").map(|it| (it.created, it.canceled)), Some(expected));
    }
}

/// Checks that a stopping member ends watch streams with an error. If a stream ends without an error, Go's client
/// treats the watch as finished and does not try another member.
#[tokio::test]
async fn watches_end_with_an_error_when_the_member_stops() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (member, client) = alone(dir.path()).await;
    let begun = tokio::time::Instant::now();
    let watching = async {
        loop {
            let create = WatchCreateRequest { key: "k".into(), ..Default::default() };
            let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = tokio_stream::once(create).chain(futures_util::stream::pending());
            let mut watch = WatchClient::new(client.channel());
            let Ok(responses) = watch.watch(requests).await else { break };
            let mut responses = responses.into_inner();
            while let Ok(next) = timeout(Duration::from_millis(3), responses.message()).await {
                match next {
                    Ok(Some(_)) => {}
                    Ok(None) => panic!("it ended without an error after {:?}", begun.elapsed()),
                    Err(_) => break,
                }
            }
        }
    };
    let stopping = async {
        sleep(Duration::from_millis(100)).await;
        member.terminate();
    };
    timeout(TIMEOUT, async { tokio::join!(watching, stopping) }).await.expect("it stops");
}

async fn metrics(member: &Member) -> String {
    let url = format!("{}/metrics", member.client);
    let (status, _, text) =
        kv_client::fetch::fetch(http::Method::GET, &url, None, None, TIMEOUT).await.expect("metrics");
    assert_eq!(status, 200);
    text
}

fn value(text: &str, name: &str) -> f64 {
    let found = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("no {name} in:\n{text}")).parse().expect("a number")
}

#[tokio::test]
async fn dashboards_for_etcd_find_what_they_look_for() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (member, client) = alone(dir.path()).await;
    for number in 0..7 {
        client.put(format!("k{number}"), vec![b'v'; 1000]).await.expect("put");
    }
    assert!(client.put("", "no key").await.is_err());
    let text = metrics(&member).await;
    let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    for (name, expected) in [
        (format!("grpc_server_started_total{{{put}}}"), 8.0),
        (format!("grpc_server_handled_total{{grpc_code=\"OK\",{put}}}"), 7.0),
        (format!("grpc_server_handled_total{{grpc_code=\"InvalidArgument\",{put}}}"), 1.0),
        (format!("grpc_server_msg_received_total{{{put}}}"), 8.0),
        (format!("grpc_server_msg_sent_total{{{put}}}"), 7.0),
        ("etcd_server_has_leader".into(), 1.0),
        ("etcd_server_leader_changes_seen_total".into(), 1.0),
        ("etcd_server_proposals_pending".into(), 0.0),
        ("etcd_server_proposals_failed_total".into(), 0.0),
    ] {
        assert_eq!(value(&text, &name), expected, "{name}");
    }
    assert!(value(&text, "etcd_network_client_grpc_received_bytes_total") > 7000.0);
    for name in [
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_applied_total",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_server_quota_backend_bytes",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}",
        "etcd_disk_backend_commit_duration_seconds_bucket{le=\"+Inf\"}",
        "process_resident_memory_bytes",
        "process_cpu_seconds_total",
        "process_open_fds",
        "process_max_fds",
    ] {
        value(&text, name);
    }
}
