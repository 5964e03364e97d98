//! Clients that wait for a lock or an election, and give up.

use std::time::Duration;

use kv_api::{
    v3electionpb::{CampaignRequest, election_client::ElectionClient},
    v3lockpb::{LockRequest, lock_client::LockClient},
};
use kv_client::{Client, Config};
use tokio::time::{sleep, timeout};

use crate::{
    process::{KVD, Layout, Member},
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
    // So the next one gets what the first gives back.
    let next = tokio::spawn(lock(leases[2]));
    becomes(&client, "lock", 2).await;
    client.delete(format!("lock/{:x}", leases[0])).await.expect("unlocked");
    timeout(TIMEOUT, next).await.expect("in time").expect("no panic").expect("locked");
    // Who holds a lock and asks again keeps it, whatever becomes of the question.
    timeout(Duration::from_millis(1), lock(leases[2])).await.ok();
    lock(leases[2]).await.expect("still its own");
    assert_eq!(queue(&client, "lock").await, 1);
}

#[test]
fn who_gives_up_waiting_gives_up_its_place() {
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
