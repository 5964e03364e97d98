//! Tests learners, members without a leader, and clusters that are about to lose their quorum. kvd must behave like
//! etcd, so each scenario runs against both.

use std::time::Duration;

use kv_client::{Client, Config, pb};
use pb::{WatchCreateRequest, WatchRequest, watch_client::WatchClient, watch_request::RequestUnion};
use test_kit::{contains, equal};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request};

use crate::process::{KVD, Layout, Member, etcdctl, eventually, has, serves};

const TIMEOUT: Duration = Duration::from_secs(60);

fn text(endpoint: &str, args: &[&str]) -> String {
    let output = etcdctl(endpoint, args, "");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

fn three(program: &str, dir: &std::path::Path) -> Vec<Member> {
    let layouts: Vec<Layout> = ["a", "b", "c"].iter().map(|name| Layout::new(name, dir)).collect();
    let cluster = layouts.iter().map(|p| format!("{}={}", p.name, p.peer)).collect::<Vec<_>>().join(",");
    let members: Vec<Member> =
        layouts.iter().map(|p| Member::start(program, p, &["--initial-cluster", &cluster])).collect();
    members.iter().for_each(|member| serves(&member.client));
    members
}

/// Returns the id of the member with this name, as `member list` prints it.
fn id(endpoint: &str, name: &str) -> String {
    let list = text(endpoint, &["member", "list"]);
    let line = list.lines().find(|line| line.split(", ").nth(2) == Some(name));
    line.unwrap_or_else(|| panic!("no {name} in:\n{list}")).split(", ").next().unwrap_or_default().to_owned()
}

fn learns(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let first = Layout::new("first", dir.path());
    let second = Layout::new("second", dir.path());
    let initial_cluster = format!("first={}", first.peer);
    let one = Member::start(program, &first, &["--initial-cluster", &initial_cluster]);
    serves(&one.client);
    assert_eq!(text(&one.client, &["put", "k", "v"]), "OK\n");
    let urls = format!("--peer-urls={}", second.peer);
    let added = text(&one.client, &["member", "add", "second", "--learner", &urls]);
    assert!(added.contains("added to cluster"), "{added}");
    let both = format!("{initial_cluster},second={}", second.peer);
    let two =
        Member::start(program, &second, &["--initial-cluster", &both, "--initial-cluster-state", "existing"]);
    eventually("what may be stale is read from a learner", TIMEOUT, || {
        equal!(text(&two.client, &["get", "k", "--consistency=s"]), "k\nv\n")
    });
    let status = text(&two.client, &["endpoint", "status", "-w", "fields"]);
    assert!(status.contains("\"IsLearner\" : true"), "{status}");
    for command in [
        &["get", "k"][..],
        &["put", "k", "w"],
        &["del", "k"],
        &["lease", "grant", "10"],
        &["lease", "list"],
        &["member", "list"],
        &["alarm", "list"],
        &["compaction", "1"],
        &["endpoint", "hashkv"],
    ] {
        let refused = text(&two.client, command);
        assert!(refused.contains("etcdserver: rpc not supported for learner"), "{command:?}: {refused}");
    }
    eventually("it is promoted", TIMEOUT, || {
        contains(
            &text(&one.client, &["member", "promote", &id(&one.client, "second")]),
            "promoted in cluster",
        )
    });
    eventually("it serves everything then", TIMEOUT, || equal!(text(&two.client, &["get", "k"]), "k\nv\n"));
}

fn keeps_its_quorum(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut members = three(program, dir.path());
    // etcd counts a peer as active only after it has been connected for five seconds.
    std::thread::sleep(Duration::from_secs(6));
    let ids: Vec<String> = ["a", "b", "c"].iter().map(|name| id(&members[0].client, name)).collect();
    members[2].kill();
    eventually("writes go on", TIMEOUT, || equal!(text(&members[0].client, &["put", "k", "v"]), "OK\n"));
    std::thread::sleep(Duration::from_secs(1));
    let refused = text(&members[0].client, &["member", "remove", &ids[1]]);
    assert!(refused.contains("etcdserver: unhealthy cluster"), "{refused}");
    let removed = text(&members[0].client, &["member", "remove", &ids[2]]);
    assert!(removed.contains("removed from cluster"), "{removed}");
    assert_eq!(text(&members[1].client, &["put", "k", "w"]), "OK\n");
}

async fn health(member: &Member) -> (u16, String) {
    let url = format!("{}/health", member.client);
    let limit = Duration::from_secs(20);
    let answer = kv_client::fetch::fetch(http::Method::GET, &url, None, None, limit).await;
    answer.map_or((0, String::new()), |(status, _, text)| (status, text))
}

async fn is_left_alone(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut members = tokio::task::block_in_place(|| three(program, dir.path()));
    let client = Client::new(Config::new([members[0].client.clone()])).expect("a URL");
    let needing = |key: &'static str| {
        let create = WatchCreateRequest { key: key.into(), ..Default::default() };
        let first = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        sender.try_send(first).expect("room");
        let mut request = Request::new(ReceiverStream::new(receiver));
        request.metadata_mut().insert("hasleader", "true".parse().expect("a value"));
        (sender, request)
    };
    let mut watches = WatchClient::new(client.channel());
    let (_open, request) = needing("k");
    let mut watch = watches.watch(request).await.expect("there is a leader").into_inner();
    let created = timeout(TIMEOUT, watch.message()).await.expect("soon").expect("no error");
    assert!(created.is_some_and(|created| created.created));
    members[1].kill();
    members[2].kill();
    let ended = timeout(TIMEOUT, watch.message()).await.expect("the stream ends");
    let status = ended.expect_err("with an error");
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    let (status, reported) = health(&members[0]).await;
    assert_eq!((status, reported.contains("RAFT NO LEADER")), (503, true), "{reported}");
    let (_open, request) = needing("k");
    let refused = watches.watch(request).await.map(tonic::Response::into_inner);
    let status = match refused {
        Err(status) => status,
        Ok(mut watch) => watch.message().await.expect_err("no leader"),
    };
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    let mut put = Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
    put.metadata_mut().insert("hasleader", "true".parse().expect("a value"));
    let refused = pb::kv_client::KvClient::new(client.channel()).put(put).await.expect_err("no leader");
    assert_eq!((refused.code(), refused.message()), (Code::Unavailable, "etcdserver: no leader"));
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(client.channel());
    let status = maintenance.status(pb::StatusRequest {}).await.expect("it still reports").into_inner();
    assert_eq!((status.leader, status.errors), (0, vec!["etcdserver: no leader".to_owned()]));
    members[1].restart();
    let back = async {
        while health(&members[0]).await.0 != 200 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, back).await.expect("two are a quorum");
}

/// Returns the index of the leader in `members`.
async fn leader_of(members: &[Member]) -> usize {
    for (at, member) in members.iter().enumerate() {
        let client = Client::new(Config::new([member.client.clone()])).expect("a URL");
        let status = client.status().await.expect("it reports");
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return at;
        }
    }
    panic!("no member leads");
}

fn kill_all_but(left: usize, members: &mut [Member]) {
    members.iter_mut().enumerate().filter(|(at, _)| *at != left).for_each(|(_, member)| member.kill());
}

/// Checks that a partitioned leader renews no lease. If it did, the lease's owner would keep relying on a lease that
/// the new leader could expire.
async fn renews_nothing_alone(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut members = tokio::task::block_in_place(|| three(program, dir.path()));
    let leader = leader_of(&members).await;
    let client = Client::new(Config::new([members[leader].client.clone()])).expect("a URL");
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    let id = leases.lease_grant(grant).await.expect("granted").into_inner().id;
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    let send_request = || requests.try_send(pb::LeaseKeepAliveRequest { id }).expect("room");
    send_request();
    let mut answers =
        leases.lease_keep_alive(ReceiverStream::new(receiver)).await.expect("a stream").into_inner();
    let renewed = timeout(TIMEOUT, answers.message()).await.expect("soon").expect("no error");
    assert_eq!(renewed.map(|answer| answer.ttl), Some(600));
    kill_all_but(leader, &mut members);
    tokio::time::sleep(Duration::from_secs(3)).await;
    send_request();
    let answer = timeout(Duration::from_secs(15), answers.message()).await;
    assert!(!matches!(answer, Ok(Ok(Some(_)))), "{answer:?}");
}

/// Checks that a client switches away from a partitioned member, which would otherwise block a write until the timeout.
/// A second cluster plays the majority side of the partition.
async fn is_left_for_another(program: &str) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut members = tokio::task::block_in_place(|| three(program, dir.path()));
    let layout = Layout::new("other", dir.path());
    let other = Member::start(program, &layout, &["--initial-cluster", &format!("other={}", layout.peer)]);
    tokio::task::block_in_place(|| serves(&other.client));
    let leader = leader_of(&members).await;
    kill_all_but(leader, &mut members);
    tokio::time::sleep(Duration::from_secs(3)).await;
    let config = || Config::new([members[leader].client.clone(), other.client.clone()]);
    let quick = Duration::from_secs(2);
    let client = || Client::new(config()).expect("URLs");
    timeout(quick, client().put("k", "v")).await.expect("soon").expect("written");
    let found = timeout(quick, client().get("k")).await.expect("soon").expect("read");
    assert_eq!(found.map(|pair| pair.value), Some("v".into()));
    timeout(quick, client().watch(kv_client::WatchOptions::key("k"))).await.expect("soon").expect("watched");
    timeout(quick, client().reach()).await.expect("soon").expect("found");
    // What a member does alone, such as a snapshot, needs no leader.
    let alone = Client::new(Config::new([members[leader].client.clone()])).expect("a URL");
    timeout(quick, alone.reach_any()).await.expect("soon").expect("found");
}

/// Checks watch responses that are too large for one message.
async fn cuts_what_is_large(program: &str) {
    const LIMIT: usize = 2 << 20;
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let member = Member::start(program, &layout, &["--initial-cluster", &format!("one={}", layout.peer)]);
    tokio::task::block_in_place(|| serves(&member.client));
    let client = Client::new(Config::new([member.client.clone()])).expect("a URL");
    for number in 0..20 {
        client.put(format!("large/{number:02}"), vec![b'v'; 500_000]).await.expect("put");
    }
    for fragment in [true, false] {
        let create = WatchCreateRequest {
            key: "large/".into(),
            range_end: "large0".into(),
            start_revision: 2,
            fragment,
            ..Default::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (_open, receiver) = {
            let (sender, receiver) = tokio::sync::mpsc::channel(1);
            sender.try_send(request).expect("room");
            (sender, receiver)
        };
        let mut watches = WatchClient::new(client.channel()).max_decoding_message_size(64 << 20);
        let mut watch = watches.watch(ReceiverStream::new(receiver)).await.expect("a stream").into_inner();
        let mut keys = Vec::new();
        let mut pieces = 0;
        while keys.len() < 20 {
            let response = timeout(TIMEOUT, watch.message()).await.expect("soon").expect("no error");
            let response = response.expect("it goes on");
            let size: usize =
                response.events.iter().map(|e| e.kv.as_ref().map_or(0, |p| p.value.len())).sum();
            assert!(!fragment || size <= LIMIT, "a piece of {size} bytes");
            assert!(fragment || !response.fragment, "not asked for");
            pieces += usize::from(response.fragment);
            keys.extend(response.events.into_iter().filter_map(|event| Some(event.kv?.key)));
            if keys.len() == 20 {
                assert!(!response.fragment, "nothing follows the last");
            }
        }
        assert!(!fragment || pieces >= 2, "{pieces} pieces");
        let expected: Vec<String> = (0..20).map(|number| format!("large/{number:02}")).collect();
        assert_eq!(keys, expected);
    }
}

#[test]
fn a_learner_serves_what_may_be_stale() {
    if has("etcdctl") {
        learns(KVD);
    }
}

#[test]
#[ignore = "needs etcd 3.5: `cargo xtask test --long` runs it"]
fn a_learner_of_etcd_serves_the_same() {
    if has("etcdctl") && has("etcd-3.5") {
        learns("etcd-3.5");
    }
}

#[test]
fn a_member_that_the_quorum_needs_is_not_removed() {
    if has("etcdctl") {
        keeps_its_quorum(KVD);
    }
}

#[test]
#[ignore = "needs etcd 3.5: `cargo xtask test --long` runs it"]
fn etcd_keeps_a_member_that_the_quorum_needs() {
    if has("etcdctl") && has("etcd-3.5") {
        keeps_its_quorum("etcd-3.5");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_leader_says_so() {
    if has("etcdctl") {
        is_left_alone(KVD).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd 3.5: `cargo xtask test --long` runs it"]
async fn an_etcd_without_a_leader_says_the_same() {
    if has("etcdctl") && has("etcd-3.5") {
        is_left_alone("etcd-3.5").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_alone_renews_no_lease() {
    renews_nothing_alone(KVD).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nor_does_one_of_etcd() {
    if has("etcd") {
        renews_nothing_alone("etcd").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_a_member_that_is_cut_off() {
    is_left_for_another(KVD).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_leave_an_etcd_that_is_cut_off() {
    if has("etcd") {
        is_left_for_another("etcd").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_events_come_in_fragments() {
    if has("etcdctl") {
        cuts_what_is_large(KVD).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd 3.5: `cargo xtask test --long` runs it"]
async fn large_events_of_etcd_come_in_fragments() {
    if has("etcdctl") && has("etcd-3.5") {
        cuts_what_is_large("etcd-3.5").await;
    }
}

#[test]
#[ignore = "needs root and nft"]
fn a_leader_crashes_and_the_next_is_behind_a_firewall() {
    if !(has("etcdctl") && has("nft") && test_kit::own_mounts_and_network()) {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut members = three(KVD, dir.path());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let first = runtime.block_on(leader_of(&members));
    assert_eq!(text(&members[first].client, &["put", "k", "v"]), "OK\n");
    members[first].restart();
    let address = members[first].client.trim_start_matches("http://");
    eventually("it listens", TIMEOUT, || std::net::TcpStream::connect(address).is_ok());
    assert_eq!(text(address, &["get", "k", "--consistency=s"]), "k\nv\n");

    let next = runtime.block_on(leader_of(&members));
    let list = text(address, &["member", "list"]);
    let row = list.lines().find(|row| row.contains(&members[next].client));
    let port = row.and_then(|row| row.split(", ").nth(3)?.rsplit(':').next()).expect("its peer URL");
    let rules = format!(
        "table inet t {{ chain c {{ type filter hook input priority 0; tcp dport {port} drop; }}; }}"
    );
    assert!(std::process::Command::new("nft").arg(rules).status().expect("nft runs").success());
    for follower in [1, 2].map(|step| &members[(next + step) % 3]) {
        let took = eventually("a follower writes", TIMEOUT, || {
            equal!(text(&follower.client, &["put", "k", "w"]), "OK\n")
        });
        println!("a follower wrote after {took:?}");
    }
    eventually("the former leader is unhealthy", TIMEOUT, || {
        equal!(runtime.block_on(health(&members[next])).0, 503)
    });
}
