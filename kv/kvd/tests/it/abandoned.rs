//! Tests clients that cancel a lock call, an election call, or many calls at once.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use kv_api::{
    v3electionpb::{CampaignRequest, election_client::ElectionClient},
    v3lockpb::{LockRequest, lock_client::LockClient},
};
use kv_client::{Client, Config};
use tokio::time::{sleep, timeout};

use crate::{
    process::{KVD, Layout, Member, eventually},
    sandbox::block_on,
};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn queue(client: &Client, name: &str) -> usize {
    client.get_prefix(format!("{name}/")).await.expect("read").kvs.len()
}

async fn becomes(client: &Client, name: &str, length: usize) {
    let there = async {
        while queue(client, name).await != length {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, there).await.unwrap_or_else(|_| panic!("never {length} in the queue for {name}"));
}

async fn story(client: Client) {
    let mut leases = Vec::new();
    for _ in 0..3 {
        leases.push(client.lease_grant(Duration::from_secs(600), 0).await.expect("granted").id);
    }
    let lock = |lease| {
        let mut service = LockClient::new(client.channel());
        async move { service.lock(LockRequest { name: "lock".into(), lease }).await }
    };
    let campaign = |lease| {
        let mut service = ElectionClient::new(client.channel());
        let request = CampaignRequest { name: "election".into(), lease, value: "v".into() };
        async move { service.campaign(request).await }
    };
    lock(leases[0]).await.expect("free");
    campaign(leases[0]).await.expect("free");
    let waits = tokio::spawn(lock(leases[1]));
    becomes(&client, "lock", 2).await;
    let stands = tokio::spawn(campaign(leases[1]));
    becomes(&client, "election", 2).await;
    // The calls are cancelled, while their lease lives on.
    waits.abort();
    stands.abort();
    becomes(&client, "lock", 1).await;
    becomes(&client, "election", 1).await;
    // The cancelled call has left the queue, so the next waiter gets the lock when the holder releases it.
    let next = tokio::spawn(lock(leases[2]));
    becomes(&client, "lock", 2).await;
    client.delete(format!("lock/{:x}", leases[0])).await.expect("unlocked");
    timeout(TIMEOUT, next).await.expect("in time").expect("no panic").expect("locked");
    // A holder that requests the lock again keeps the lock, even if that request is cancelled.
    timeout(Duration::from_millis(1), lock(leases[2])).await.ok();
    lock(leases[2]).await.expect("still its own");
    assert_eq!(queue(&client, "lock").await, 1);

    // If a client has repeated a call, cancelling the first call must not delete the key that the second call uses.
    let first = tokio::spawn(lock(leases[0]));
    becomes(&client, "lock", 2).await;
    let second = tokio::spawn(lock(leases[0]));
    let key = format!("lock/{:x}", leases[0]);
    let repeated = async {
        while client.get(key.clone()).await.expect("read").is_some_and(|pair| pair.version == 1) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, repeated).await.expect("the second call arrives");
    first.abort();
    // Cancel another call and wait for the effect, which shows that the member has also handled the cancellation of
    // `first`.
    let witness = tokio::spawn(campaign(leases[1]));
    becomes(&client, "election", 2).await;
    witness.abort();
    becomes(&client, "election", 1).await;
    assert_eq!(queue(&client, "lock").await, 2);
    second.abort();
    becomes(&client, "lock", 1).await;
}

#[test]
fn a_terminated_kvctl_holds_its_lock_until_its_command_ends() {
    let Some(program) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let member = Member::start(KVD, &Layout::new("one", dir.path()), &[]);
    let kvctl = |args: &[&str]| {
        let mut command = std::process::Command::new(&program);
        command.args(["--endpoints", &member.client]).args(args).output().expect("it runs")
    };
    eventually("it serves", TIMEOUT, || kvctl(&["get", "up?"]).status.success());
    assert_eq!(kvctl(&["lock", "job", "--", "sh", "-c", "kill $PPID; exit 7"]).status.code(), Some(7));
    assert_eq!(kvctl(&["get", "--prefix", "job/"]).stdout, b"");
}

#[test]
fn a_cancelled_waiter_leaves_the_queue() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let layout = Layout::new("one", dir.path());
    let member = Member::start(KVD, &layout, &["--initial-cluster", &format!("one={}", layout.peer)]);
    block_on(async {
        let mut config = Config::new([member.client.clone()]);
        config.request_timeout = TIMEOUT;
        let client = Client::new(config).expect("a plain URL");
        let up = async {
            while client.get("up?").await.is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, up).await.expect("it serves");
        story(client).await;
    });
}

/// The test writes the HTTP/2 frames itself, so that they all arrive before the member accepts the first call.
#[test]
fn a_connection_survives_many_calls_cancelled_at_once() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    let frame = |kind: u8, flags: u8, stream: u32, body: &[u8]| {
        [&[0, 0, body.len() as u8, kind, flags][..], &stream.to_be_bytes(), body].concat()
    };
    // A complete `GET http://a/version`.
    let request = |stream| frame(HEADERS, 5, stream, b"\x82\x86\x04\x08/version\x01\x01a");
    let last = 401;
    let mut frames = vec![b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])];
    frames.extend((1..last).step_by(2).flat_map(|id| [request(id), frame(RESET, 0, id, &[0, 0, 0, 8])]));
    frames.push(request(last));

    let dir = tempfile::tempdir().expect("temporary directory");
    let member = Member::start(KVD, &Layout::new("one", dir.path()), &[]);
    let connect = || TcpStream::connect(member.client.trim_start_matches("http://"));
    eventually("it listens", TIMEOUT, || connect().is_ok());
    let mut connection = connect().expect("connected");
    connection.set_read_timeout(Some(TIMEOUT)).expect("set");
    connection.write_all(&frames.concat()).expect("sent");
    let mut head = [0; 9];
    while head[3] != HEADERS || head[5..] != last.to_be_bytes() {
        connection.read_exact(&mut head).expect("the connection stays open");
        assert_ne!(head[3], GO_AWAY);
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        connection.read_exact(&mut vec![0; length as usize]).expect("a whole frame");
    }
}
