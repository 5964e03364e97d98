//! Tests healthy members on slow disks and a slow network. They use the default heartbeat interval of 100 ms and
//! election timeout of one second.

use std::time::Duration;

use kv_api::{
    ErrorKind,
    etcdserverpb::{LeaseGrantRequest, PutRequest},
    internal::{Op, op},
};
use kv_raft::{Node, Options};
use tokio::time::{advance, sleep, timeout};

use crate::{
    cluster::Cluster,
    simulation::{ready, simulate},
};

pub(crate) async fn start() -> (Cluster, Node) {
    let cluster = Cluster::start(3, 1, Options::default()).await;
    ready(&cluster).await;
    // Wait for the first purge of the log to finish.
    sleep(Duration::from_secs(2)).await;
    let leader = ready(&cluster).await;
    (cluster, leader)
}

fn slow_down(cluster: &Cluster, sync_ms: u64, round_trip_ms: u64) {
    for id in 1..=3 {
        cluster.slow_down(id, Duration::from_millis(sync_ms));
    }
    cluster.delay(Duration::from_millis(round_trip_ms));
}

pub(crate) async fn put(node: &Node) -> Result<(), ErrorKind> {
    let request = PutRequest { key: "k".into(), ..Default::default() };
    node.propose(Op { op: Some(op::Op::Put(request)) }).await.map(drop)
}

pub(crate) async fn assert_all_serve(cluster: &Cluster, case: &str) {
    for node in cluster.nodes() {
        let (written, read) = tokio::join!(put(&node), node.linearizable());
        assert_eq!((written, read.map(drop)), (Ok(()), Ok(())), "{case}");
        assert!(node.has_leader(), "{case}");
    }
}

fn assert_leader_stays(sync_ms: u64, round_trip_ms: u64) {
    simulate(async {
        let case = format!("sync {sync_ms} ms, round trip {round_trip_ms} ms");
        let (cluster, leader) = start().await;
        let term = leader.term();
        slow_down(&cluster, sync_ms, round_trip_ms);
        let busy = leader.clone();
        let writer = tokio::spawn(async move { while put(&busy).await.is_ok() {} });
        for _ in 0..2 {
            assert_all_serve(&cluster, &case).await;
        }
        assert!(!writer.is_finished(), "{case}");
        assert_eq!(leader.term(), term, "{case}");
    });
}

#[test]
fn slow_disks_fail_no_request() {
    for sync_ms in [150, 900, 1800] {
        assert_leader_stays(sync_ms, 0);
    }
}

#[test]
fn a_slow_network_fails_no_request() {
    for (sync_ms, round_trip_ms) in [(0, 150), (0, 700), (500, 500)] {
        assert_leader_stays(sync_ms, round_trip_ms);
    }
}

#[test]
fn slow_members_elect_a_leader() {
    for (sync_ms, round_trip_ms) in [(350, 0), (800, 0), (0, 700), (400, 400)] {
        simulate(async {
            let case = format!("sync {sync_ms} ms, round trip {round_trip_ms} ms");
            let (mut cluster, leader) = start().await;
            slow_down(&cluster, sync_ms, round_trip_ms);
            cluster.kill(leader.id()).await;
            timeout(Duration::from_secs(30), ready(&cluster)).await.expect(&case);
            assert_all_serve(&cluster, &case).await;
        });
    }
}

#[test]
fn stalled_disks_hold_up_only_writes() {
    simulate(async {
        let (cluster, leader) = start().await;
        slow_down(&cluster, 20_000, 0);
        assert_eq!(put(&leader).await, Err(ErrorKind::Timeout), "no disk has it");
        assert!(leader.surely_leads());
        for node in cluster.nodes() {
            assert_eq!(node.linearizable().await.map(|view| view.revision()), Ok(1));
        }
    });
}

#[test]
fn a_hung_disk_is_noticed_although_requests_succeed() {
    simulate(async {
        let (cluster, leader) = start().await;
        let follower = cluster.nodes().into_iter().find(|node| !node.is_leader()).expect("there are three");
        cluster.slow_down(follower.id(), Duration::from_secs(30));
        assert_eq!(put(&leader).await, Ok(()));
        sleep(Duration::from_secs(2)).await;
        assert_eq!(follower.disk_hung_for(), None, "it may only be slow");
        sleep(Duration::from_secs(10)).await;
        assert!(follower.disk_hung_for().is_some() && leader.disk_hung_for().is_none());
        cluster.slow_down(follower.id(), Duration::ZERO);
        sleep(Duration::from_secs(20)).await;
        assert_eq!(follower.disk_hung_for(), None);
    });
}

#[test]
fn a_leader_notices_that_no_quorum_stores_its_entries() {
    simulate(async {
        let (cluster, leader) = start().await;
        slow_down(&cluster, 30_000, 0);
        cluster.slow_down(leader.id(), Duration::ZERO);
        assert_eq!((put(&leader).await, leader.commit_hung_for()), (Err(ErrorKind::Timeout), None));
        sleep(Duration::from_secs(10)).await;
        assert!(leader.commit_hung_for().is_some());
        slow_down(&cluster, 0, 0);
        sleep(Duration::from_secs(30)).await;
        assert_eq!(leader.commit_hung_for(), None);
    });
}

#[test]
fn a_pause_of_all_members_causes_no_election() {
    simulate(async {
        let (cluster, leader) = start().await;
        let term = leader.term();
        for _ in 0..10 {
            advance(Duration::from_secs(5)).await;
            // The leader is the last to run again.
            cluster.isolate(&[leader.id()], false);
            sleep(Duration::from_millis(20)).await;
            cluster.heal();
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(leader.term(), term);
    });
}

#[test]
fn leases_do_not_age_while_the_leader_has_no_quorum() {
    simulate(async {
        let (cluster, leader) = start().await;
        let term = leader.term();
        let before = leader.lease_clock();
        for id in 1..=3 {
            cluster.isolate(&[id], false);
        }
        sleep(Duration::from_secs(20)).await;
        assert_eq!(leader.term(), term);
        let aged = leader.lease_clock() - before;
        assert!((800..=1000).contains(&aged.as_millis()), "{aged:?}");
        cluster.heal();
        sleep(Duration::from_secs(5)).await;
        let healed = leader.lease_clock();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(leader.lease_clock() - healed, Duration::from_secs(3));
    });
}

#[test]
fn a_deposed_leader_ends_no_lease() {
    simulate(async {
        let (cluster, old) = start().await;
        let grant = op::Op::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 5 });
        old.propose(Op { op: Some(grant) }).await.expect("granted");
        let term = old.term();
        let expire = || Op { op: Some(op::Op::LeaseExpire(7)) };
        cluster.isolate(&[old.id()], false);
        sleep(Duration::from_secs(10)).await;
        let heal = async {
            sleep(Duration::from_secs(1)).await;
            cluster.heal();
            sleep(Duration::from_secs(5)).await;
        };
        let (ended, ()) = tokio::join!(old.propose_as_leader(term, vec![expire()]), heal);
        assert!(ended.is_err() && !old.is_leader());
        // Forward the expiry to the new leader, as earlier releases do.
        old.propose(expire()).await.expect("the new leader replies");
        assert!(old.linearizable().await.expect("a quorum").lease(7).expect("read").is_some());
    });
}

#[test]
fn a_survivors_backup_has_the_last_write_before_a_power_cut() {
    simulate(async {
        let (mut cluster, leader) = start().await;
        let put = PutRequest { key: "last".into(), ..PutRequest::default() };
        leader.propose(Op { op: Some(op::Op::Put(put)) }).await.expect("acknowledged");
        let acknowledged = leader.revision();
        // Wait until all three members have the write in their logs.
        sleep(Duration::from_millis(50)).await;
        cluster.crash_all(&[1, 2, 3]).await;
        for id in 1..=3 {
            cluster.boot(id).await;
            let survivor = cluster.nodes().pop().expect("one runs");
            // The served revision lacks the write, unless the member happened to record the commit before the crash.
            let served = survivor.view().revision();
            assert_eq!(survivor.view_for_backup().expect("read").revision(), acknowledged);
            assert_eq!(survivor.view().revision(), served, "a backup commits nothing");
            cluster.crash(id).await;
        }
    });
}
