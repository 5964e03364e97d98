//! Tests the client against Debian's etcd, if it is installed. The tests start their own etcd on free loopback ports.

use std::time::Duration;

use kv_client::{
    Client, Config, Error, ErrorKind, EventType, Txn, WatchError, WatchOptions, Watched, Watcher, compare, op,
};
use test_kit::Etcd;

async fn connect(etcd: &Etcd) -> Client {
    let mut config =
        Config::new(["127.0.0.1:1".to_owned(), etcd.endpoint().replace("127.0.0.1", "localhost")]);
    config.request_timeout = Duration::from_secs(15);
    let client = Client::new(config).expect("good endpoints");
    client.get("is it up?").await.expect("fails over from the dead endpoint");
    client
}

#[tokio::test]
async fn reads_writes_and_transactions() {
    let Some(etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    client.put("a/1", "one").await.expect("put");
    client.put("a/2", "two").await.expect("put");
    assert_eq!(client.get("a/1").await.expect("get").expect("there").value, "one");
    assert_eq!(client.get_prefix("a/").await.expect("range").count, 2);

    let swap = || {
        Txn::new()
            .when([compare::value_is("a/1", "one")])
            .then([op::put("a/1", "uno")])
            .or_else([op::get("a/1")])
    };
    assert!(client.txn(swap()).await.expect("txn").succeeded);
    assert!(!client.txn(swap()).await.expect("txn").succeeded);
    assert_eq!(client.delete_prefix("a/").await.expect("delete"), 2);

    let twice = Txn::new().then([op::put("x", "1"), op::put("x", "2")]);
    let error = client.txn(twice).await.expect_err("refused");
    assert_eq!(error.kind(), Some(ErrorKind::DuplicateKey));
}

#[tokio::test]
async fn a_watch_resumes_after_a_restart_without_gap_or_repeat() {
    let Some(mut etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    let mut watch = client.watch(WatchOptions::prefix("w/")).await.expect("watch");
    let mut seen = Vec::new();
    for round in 0..3 {
        for i in 0..5 {
            let value = format!("{round}/{i}");
            while client.put("w/k", value.clone()).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        while seen.len() < (round + 1) * 5 {
            let next = tokio::time::timeout(Duration::from_secs(20), watch.next()).await.expect("in time");
            for event in next.expect("still watching").events {
                assert_eq!(event.r#type(), EventType::Put);
                seen.push(String::from_utf8(event.kv.expect("pair").value.to_vec()).expect("text"));
            }
        }
        etcd.restart_after("");
    }
    let expected: Vec<_> = (0..3).flat_map(|r| (0..5).map(move |i| format!("{r}/{i}"))).collect();
    assert_eq!(seen, expected);
}

/// Keeps cancelling and restarting `next`, like a `select!` whose other branch is always ready.
async fn next_impatiently(watch: &mut Watcher) -> Result<Watched, WatchError> {
    for _ in 0..6000 {
        if let Ok(next) = tokio::time::timeout(Duration::from_millis(5), watch.next()).await {
            return next;
        }
    }
    panic!("the watch delivers nothing");
}

#[tokio::test]
async fn a_watch_that_is_cancelled_all_the_time_resumes_and_reports_its_lag() {
    let Some(mut etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    client.put("w/old", "1").await.expect("put");
    let (_, mut watch) = client.read_and_watch(WatchOptions::prefix("w/")).await.expect("watch");
    client.delete("w/old").await.expect("delete");
    client.put("w/k", "1").await.expect("put");
    while next_impatiently(&mut watch)
        .await
        .expect("events")
        .events
        .iter()
        .all(|e| e.r#type() != EventType::Put)
    {}
    let resumed = client.resumed();
    etcd.kill();
    while client.lag().is_none_or(|lag| !lag.reason.contains("could not connect")) {
        assert!(tokio::time::timeout(Duration::from_millis(5), watch.next()).await.is_err());
    }
    etcd.restart_after("");
    let revision = connect(&etcd).await.put("w/k", "2").await.expect("put");
    assert_eq!(next_impatiently(&mut watch).await.expect("the same history").revision, revision);
    assert!(client.lag().is_none() && resumed.has_changed().expect("the client lives"));
}

#[tokio::test]
async fn a_watch_ends_when_the_store_has_gone_back_in_time() {
    let Some(mut etcd) = Etcd::start() else { return };
    connect(&etcd).await.put("w/k", "backed up").await.expect("put");
    etcd.restart_after("cd data; cp -a member backup");
    let client = connect(&etcd).await;
    let lost = client.put("w/k", "lost").await.expect("put");
    let mut plain = client.watch(WatchOptions::prefix("w/")).await.expect("watch");
    let (_, mut copy) = client.read_and_watch(WatchOptions::prefix("w/")).await.expect("watch");
    etcd.restart_after("cd data; rm -r member; mv backup member");
    let ended = next_impatiently(&mut plain).await.expect_err("the revision is lower");
    assert!(ended.to_string().contains("gone back in time (from revision"), "{ended}");
    // The same cluster id, revision, key and version: only the value differs.
    assert_eq!(connect(&etcd).await.put("w/k", "new").await.expect("put"), lost);
    let ended = next_impatiently(&mut copy).await.expect_err("the content is another");
    assert!(ended.to_string().contains("has other content"), "{ended}");
}

#[tokio::test]
async fn a_watch_into_compacted_history_says_so() {
    let Some(etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    let mut revision = 0;
    for _ in 0..5 {
        revision = client.put("k", "v").await.expect("put");
    }
    client.compact(revision, true).await.expect("compact");
    let options = WatchOptions::key("k").from_revision(2);
    let ended = match client.watch(options).await {
        Ok(mut watch) => watch.next().await.expect_err("compacted"),
        Err(Error::Watch(ended)) => ended,
        Err(other) => panic!("{other}"),
    };
    assert!(matches!(ended, WatchError::Compacted(at) if at == revision), "{ended}");
}

#[tokio::test]
async fn leadership_passes_on_when_the_leader_lets_go() {
    let Some(etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    let first = client.lease(Duration::from_secs(5)).await.expect("lease");
    let second = client.lease(Duration::from_secs(5)).await.expect("lease");
    let leads = client.campaign("boss", &first, "first").await.expect("free");
    assert!(client.try_lock("boss", &second).await.expect("asked").is_none());
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { client.campaign("boss", &second, "second").await.map(|o| (o, second)) })
    };
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waiting.is_finished());
    assert_eq!(client.leader("boss").await.expect("read").expect("led").value, "first");
    client.resign(&leads).await.expect("resign");
    let (follows, _lease) = waiting.await.expect("no panic").expect("leads now");
    assert!(follows.fence > leads.fence);
    assert_eq!(client.leader("boss").await.expect("read").expect("led").value, "second");
    first.revoke().await.expect("revoke");
}

#[tokio::test]
async fn a_kept_lease_outlives_its_ttl_and_a_revoked_one_is_noticed() {
    let Some(etcd) = Etcd::start() else { return };
    let client = connect(&etcd).await;
    let lease = client.lease(Duration::from_secs(2)).await.expect("lease");
    client.put_leased("mine", "yes", lease.id()).await.expect("put");
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(client.get("mine").await.expect("get").is_some());
    client.lease_revoke(lease.id()).await.expect("revoke");
    tokio::time::timeout(Duration::from_secs(15), lease.lost()).await.expect("noticed");
    assert!(client.get("mine").await.expect("get").is_none());
}

#[tokio::test]
async fn a_lease_is_renewed_elsewhere_when_the_preferred_member_and_the_next_are_silent() {
    let Some(etcd) = Etcd::start() else { return };
    let granted = connect(&etcd).await.lease_grant(Duration::from_secs(60), 0).await.expect("lease");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = listener.local_addr().expect("bound").to_string();
    let client = Client::new(Config::new([&silent, &silent, etcd.endpoint()])).expect("good endpoints");
    client.prefer_first();
    let lease = client.keep_alive(granted.id, Duration::from_secs(4));
    // Other calls follow the renewal to the member that serves.
    while tokio::time::timeout(Duration::from_millis(300), client.status()).await.is_err() {
        assert!(!lease.is_lost());
    }
    assert!(!lease.is_lost());
}

/// Starts a relay that forwards one connection to the store, and delays everything that the store sends back. Returns
/// the relay's address.
async fn delayed(etcd: &Etcd, delay: Duration) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let store = tokio::net::TcpStream::connect(etcd.endpoint().trim_start_matches("http://")).await;
    let (mut from_store, mut to_store) = store.expect("it listens").into_split();
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await.expect("a client").0.into_split();
        let (queue, mut queued) = tokio::sync::mpsc::channel(1024);
        let receive = async {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = from_store.read(&mut bytes).await {
                let due = tokio::time::Instant::now() + delay;
                queue.send((due, bytes[..count].to_vec())).await.expect("the relay runs");
            }
        };
        let deliver = async {
            while let Some((due, bytes)) = queued.recv().await {
                tokio::time::sleep_until(due).await;
                to_client.write_all(&bytes).await.expect("the client reads");
            }
        };
        tokio::join!(tokio::io::copy(&mut from_client, &mut to_store), receive, deliver)
    });
    address
}

#[tokio::test]
async fn a_lease_is_kept_when_each_renewal_takes_over_a_quarter_of_its_ttl() {
    let Some(etcd) = Etcd::start() else { return };
    let granted = connect(&etcd).await.lease_grant(Duration::from_secs(60), 0).await.expect("lease");
    let client = Client::new(Config::new([delayed(&etcd, Duration::from_millis(700)).await])).expect("good");
    let lease = client.keep_alive(granted.id, Duration::from_secs(2));
    assert!(tokio::time::timeout(Duration::from_secs(3), lease.lost()).await.is_err());
}
