//! Seeded simulations of clusters that lose messages, members and power. Deliberately injected bugs prove that the
//! checks detect failures. These tests use no network stack; `chaos` runs similar tests with one.
//!
//! `KV_SEED=n` runs one seed, `KV_SEEDS=n` that many. A failure prints its seed.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use kv_api::{
    etcdserverpb::{PutRequest, RangeRequest},
    internal::{Op, op, reply},
};
use kv_core::View;
use kv_raft::{Kind, Node, Options, TypeConfig};
use kv_wal::sim::Faults;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    cluster::{Cluster, Rng, Votes, written},
    history::{Observation, Record, check},
};

/// The operations that clients observed, timed by a single clock.
#[derive(Clone)]
struct History {
    epoch: Instant,
    records: Arc<Mutex<Vec<Record>>>,
}

impl Default for History {
    fn default() -> Self {
        Self { epoch: Instant::now(), records: Arc::default() }
    }
}

impl History {
    fn add(&self, began: Duration, revision: i64, saw: Observation) {
        let record = Record { began, ended: self.epoch.elapsed(), revision, saw };
        self.records.lock().expect("no panics inside").push(record);
    }

    fn all(&self) -> Vec<Record> {
        self.records.lock().expect("no panics inside").clone()
    }
}

fn options() -> Options {
    Options {
        heartbeat: Duration::from_millis(50),
        election: Duration::from_millis(300),
        request_timeout: Duration::from_secs(2),
        flush_interval: Duration::from_millis(500),
        ..Options::default()
    }
}

pub(crate) fn simulate<F: Future<Output = ()>>(work: F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(work);
}

async fn put(node: &Node, history: &History, key: String, value: String) {
    let began = history.epoch.elapsed();
    let request = PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() };
    // A failed write may or may not have been applied; the final history shows which.
    if let Ok(reply) = node.propose(Op { op: Some(op::Op::Put(request)) }).await
        && let Some(reply::Reply::Put(reply)) = reply.reply
    {
        let revision = reply.header.unwrap_or_default().revision;
        history.add(began, revision, Observation::Wrote { key, value });
    }
}

async fn get(node: &Node, history: &History, key: String) {
    let began = history.epoch.elapsed();
    if let Ok(view) = node.linearizable().await {
        let found =
            view.range(&RangeRequest { key: key.clone().into(), ..Default::default() }).expect("memory");
        let value = found.kvs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned());
        history.add(began, view.revision(), Observation::Read { key, value });
    }
}

/// Clients that write and read a few keys through whatever member is up, until stopped.
fn clients(
    cluster: &Arc<tokio::sync::Mutex<Cluster>>,
    history: &History,
    seed: u64,
) -> tokio::task::JoinSet<()> {
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..4 {
        let cluster = cluster.clone();
        let history = history.clone();
        let mut rng = Rng::new(seed * 31 + client + 1);
        clients.spawn(async move {
            for number in 0..u32::MAX {
                sleep(Duration::from_millis(5 + rng.roll(60))).await;
                let nodes = cluster.lock().await.nodes();
                if nodes.is_empty() {
                    continue;
                }
                let node = nodes[rng.roll(nodes.len() as u64) as usize].clone();
                let key = format!("k{}", rng.roll(4));
                let work = async {
                    match rng.roll(2) {
                        0 => put(&node, &history, key, format!("{client}/{number}")).await,
                        _ => get(&node, &history, key).await,
                    }
                };
                let _ = timeout(Duration::from_secs(4), work).await;
            }
        });
    }
    clients
}

/// Starts and reconnects all members, and returns a view that they agree on.
async fn settle(cluster: &mut Cluster, size: u64) -> Result<View, String> {
    cluster.heal();
    for id in 1..=size {
        cluster.slow_down(id, Duration::ZERO);
        if !cluster.is_up(id) {
            cluster.boot(id).await;
        }
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        sleep(Duration::from_millis(100)).await;
        let nodes = cluster.nodes();
        let views: Vec<View> = nodes.iter().map(Node::view).collect();
        let same = views.iter().all(|view| view.revision() == views[0].revision());
        if same
            && cluster.leader().is_some()
            && timeout(Duration::from_secs(3), nodes[0].linearizable()).await.is_ok_and(|r| r.is_ok())
        {
            let hashes: Vec<_> = views.iter().map(|view| view.hash(0).expect("memory").0).collect();
            if hashes.iter().any(|hash| *hash != hashes[0]) {
                return Err(format!("members differ: {hashes:?}"));
            }
            return Ok(views[0].clone());
        }
        if Instant::now() > deadline {
            let statuses: Vec<_> = nodes.iter().map(Node::status).collect();
            return Err(format!("the cluster does not come together again: {statuses:?}"));
        }
    }
}

async fn trouble(cluster: &Arc<tokio::sync::Mutex<Cluster>>, rng: &mut Rng, size: u64) {
    let victim = 1 + rng.roll(size);
    let mut cluster = cluster.lock().await;
    match rng.roll(10) {
        0 => cluster.isolate(&[victim], false),
        1 => cluster.isolate(&[victim], true),
        2 => cluster.lose(50 + rng.roll(200)),
        3 if cluster.is_up(victim) => cluster.crash(victim).await,
        4 if cluster.is_up(victim) => cluster.kill(victim).await,
        3 | 4 => cluster.boot(victim).await,
        5 => {
            if let (Some(leader), true) = (cluster.leader(), cluster.is_up(victim)) {
                tokio::spawn(async move { leader.move_leader(victim).await });
            }
        }
        6 => cluster.slow_down(victim, Duration::from_millis(rng.roll(400))),
        7 => {
            let all: Vec<u64> = (1..=size).collect();
            cluster.crash_all(&all).await;
            for at in 0..size {
                cluster.boot(1 + (victim + at) % size).await;
                sleep(Duration::from_millis(rng.roll(300))).await;
            }
        }
        8 => cluster.delay(Duration::from_millis(rng.roll(300))),
        _ => cluster.heal(),
    }
}

async fn one_seed(seed: u64, size: u64) -> Result<usize, String> {
    let cluster = Arc::new(tokio::sync::Mutex::new(Cluster::start(size, seed, options()).await));
    let history = History::default();
    let mut clients = clients(&cluster, &history, seed);
    let mut rng = Rng::new(seed + 7);
    for _ in 0..10 {
        sleep(Duration::from_millis(100 + rng.roll(500))).await;
        trouble(&cluster, &mut rng, size).await;
    }
    clients.shutdown().await;
    let mut cluster = cluster.lock().await;
    let last = settle(&mut cluster, size).await?;
    let records = history.all();
    check(&records, &written(&last)?)?;
    if let Some(broken) = cluster.broken_votes() {
        return Err(broken);
    }
    for id in 1..=size {
        cluster.crash(id).await;
    }
    Ok(records.len())
}

#[test]
fn clusters_in_trouble_never_lie() {
    let from_env = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds: Vec<u64> = match from_env("KV_SEED") {
        Some(seed) => vec![seed],
        None => (0..from_env("KV_SEEDS").unwrap_or(10)).collect(),
    };
    let mut seen = 0;
    for seed in seeds {
        let size = if seed % 5 == 4 { 5 } else { 3 };
        simulate(async {
            match one_seed(seed, size).await {
                Ok(records) => seen += records,
                Err(wrong) => panic!("KV_SEED={seed} ({size} members): {wrong}"),
            }
        });
    }
    println!("{seen} answers checked");
    assert!(seen > 0, "nothing was ever answered");
}

pub(crate) async fn ready(cluster: &Cluster) -> Node {
    loop {
        sleep(Duration::from_millis(50)).await;
        if let Some(leader) = cluster.leader()
            && leader.linearizable().await.is_ok()
        {
            return leader;
        }
    }
}

/// Checks that a lost leader is replaced sooner than in etcd, whose followers wait one to two election timeouts for a
/// silent leader. Our followers wait at most one and a half, and the test allows extra time for a split vote.
#[test]
fn a_lost_leader_is_replaced_sooner_than_etcds() {
    let mut took = Vec::new();
    for seed in 1..=11 {
        let (sender, found) = std::sync::mpsc::channel();
        simulate(async move {
            let mut cluster = Cluster::start(3, seed, options()).await;
            let leader = ready(&cluster).await;
            sleep(Duration::from_secs(1)).await;
            let lost = Instant::now();
            cluster.crash(leader.id()).await;
            while cluster.leader().is_none() {
                sleep(Duration::from_millis(5)).await;
            }
            sender.send(lost.elapsed()).expect("it is waited for");
        });
        took.push(found.recv().expect("a new leader"));
    }
    took.sort();
    println!("{took:?}");
    assert!(took[0] >= options().election * 3 / 4, "{took:?}");
    assert!(took[5] <= options().election * 3 / 2, "{took:?}");
    assert!(took[10] <= options().election * 3, "{took:?}");
}

#[test]
fn a_leader_whose_process_ended_is_replaced_at_once() {
    for seed in 1..=20 {
        simulate(async move {
            let mut cluster = Cluster::start(if seed % 2 == 0 { 3 } else { 5 }, seed, options()).await;
            let leader = ready(&cluster).await;
            sleep(Duration::from_secs(1)).await;
            let lost = Instant::now();
            cluster.kill(leader.id()).await;
            while cluster.leader().is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            let took = lost.elapsed();
            assert!(took < options().election / 2, "seed {seed}: {took:?}");
        });
    }
}

#[test]
fn a_leader_that_only_closes_a_connection_leads_on() {
    simulate(async {
        let cluster = Cluster::start(3, 1, options()).await;
        let leader = ready(&cluster).await;
        let term = leader.term();
        for node in cluster.nodes() {
            node.hung_up(leader.id()).await;
        }
        sleep(Duration::from_secs(2)).await;
        assert_eq!((leader.is_leader(), leader.term()), (true, term));
    });
}

#[test]
fn a_planted_skipped_sync_is_noticed() {
    simulate(async {
        let mut cluster = Cluster::start(3, 1, options()).await;
        let history = History::default();
        let leader = ready(&cluster).await;
        put(&leader, &history, "k".into(), "safe".into()).await;
        sleep(Duration::from_secs(2)).await;
        for id in 1..=3 {
            cluster.set_faults(id, Faults { sync_lies: true, ..Faults::default() });
        }
        put(&leader, &history, "k".into(), "acknowledged".into()).await;
        for id in 1..=3 {
            cluster.crash(id).await;
        }
        let last = settle(&mut cluster, 3).await.expect("comes together");
        let records = history.all();
        assert_eq!(records.len(), 2, "both were acknowledged");
        let wrong = check(&records, &written(&last).expect("memory")).expect_err("the second write is gone");
        assert!(wrong.contains("lost"), "{wrong}");
    });
}

#[test]
fn a_planted_read_without_quorum_is_noticed() {
    for confirm_reads in [true, false] {
        simulate(async move {
            let mut cluster = Cluster::start(3, 2, Options { confirm_reads, ..options() }).await;
            let history = History::default();
            let old = ready(&cluster).await;
            put(&old, &history, "k".into(), "before".into()).await;
            cluster.isolate(&[old.id()], false);
            let new = loop {
                sleep(Duration::from_millis(50)).await;
                let others = cluster.nodes().into_iter().filter(|node| node.id() != old.id());
                if let Some(new) = others.into_iter().find(Node::is_leader) {
                    break new;
                }
            };
            put(&new, &history, "k".into(), "after".into()).await;
            // Whether the old leader has noticed by now does not matter: it must not answer from its own state.
            sleep(Duration::from_millis(1)).await;
            if old.is_leader() || confirm_reads {
                get(&old, &history, "k".into()).await;
            }
            let last = settle(&mut cluster, 3).await.expect("comes together");
            let records = history.all();
            let verdict = check(&records, &written(&last).expect("memory"));
            if confirm_reads {
                verdict.expect("a read that asks a quorum is never stale");
            } else if records.len() == 3 {
                assert!(verdict.expect_err("stale").contains("stale"));
            } else {
                panic!("the old leader stepped down before it could lie: the test is not sharp");
            }
        });
    }
}

type Vote = openraft::alias::VoteOf<TypeConfig>;

/// Sends a member a vote request, and returns whether the vote is granted.
async fn gives_vote(cluster: &Cluster, member: u64, term: u64, candidate: u64) -> bool {
    let node = cluster.nodes().into_iter().find(|node| node.id() == member).expect("up");
    let send_request = async |term: u64, last_log_id| {
        let mut request = VoteRequest::<TypeConfig>::new(Vote::new(term, candidate), last_log_id);
        // Pretend that the leader is handing over to the candidate, so that the leader's lease does not stop the member
        // from voting.
        request.leadership_transfer = true;
        let payload = postcard::to_vec(&request).expect("encodes");
        let answer = node.answer(Kind::Vote, payload.into()).await.expect("answers");
        postcard::from_bytes::<VoteResponse<TypeConfig>>(&answer).expect("decodes")
    };
    // A vote request that cannot win reports how far the member's log goes.
    let newest = send_request(0, None).await.last_log_id;
    send_request(term, newest).await.vote_granted
}

#[test]
fn a_planted_lost_vote_is_noticed() {
    for forgets in [false, true] {
        simulate(async move {
            let mut cluster = Cluster::start(3, 3, options()).await;
            let leader = ready(&cluster).await;
            let voter = (1..=3).find(|id| *id != leader.id()).expect("a follower");
            // Isolate the voter, so that it sees only this test's vote requests.
            cluster.isolate(&[voter], false);
            let term = leader.term() + 5;
            let before = cluster.stored_vote(voter).expect("it voted before");
            let mut votes = Votes::default();
            for candidate in [9, 7] {
                if gives_vote(&cluster, voter, term, candidate).await {
                    votes.saw(voter, term, candidate);
                }
                cluster.crash(voter).await;
                if forgets {
                    cluster.forget_vote(voter, before.clone());
                }
                cluster.boot(voter).await;
            }
            match (votes.broken, forgets) {
                (None, false) => {}
                (Some(wrong), true) => assert!(wrong.contains("gave its vote"), "{wrong}"),
                (broken, _) => panic!("forgets {forgets}: {broken:?}"),
            }
        });
    }
}

#[test]
fn a_leader_that_restarts_remembers_what_it_committed() {
    for seed in 0..20 {
        simulate(async move {
            let mut cluster = Cluster::start(3, seed, options()).await;
            let history = History::default();
            let leader = ready(&cluster).await;
            for number in 0..20 {
                put(&leader, &history, "k".into(), format!("v{number}")).await;
            }
            // Restart the leader before the other members notice its crash.
            cluster.crash(leader.id()).await;
            cluster.boot(leader.id()).await;
            let back = cluster.nodes().into_iter().find(|node| node.id() == leader.id()).expect("up");
            get(&back, &history, "k".into()).await;
            let last = settle(&mut cluster, 3).await.expect("comes together");
            assert!(history.all().len() > 20, "the read was answered");
            let verdict = check(&history.all(), &written(&last).expect("memory"));
            verdict.unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        });
    }
}

/// Runs the following scenario, and fails if the history is not linearizable. A write is acknowledged once the two
/// followers have synced it, before the slow leader has. All members then lose power, and the old leader, which lacks
/// the write, restarts first.
async fn a_slow_leader_loses_power(restore_leader: bool, seed: u64) -> Result<(), String> {
    let mut cluster = Cluster::start(3, seed, Options { restore_leader, ..options() }).await;
    let history = History::default();
    let leader = ready(&cluster).await;
    put(&leader, &history, "k".into(), "everywhere".into()).await;
    cluster.slow_down(leader.id(), Duration::from_secs(100));
    put(&leader, &history, "k".into(), "on two disks".into()).await;
    assert_eq!(history.all().len(), 2, "both were acknowledged");
    let slow = leader.id();
    cluster.crash_all(&[1, 2, 3]).await;
    cluster.slow_down(slow, Duration::ZERO);
    cluster.boot(slow).await;
    for id in (1..=3).filter(|id| *id != slow) {
        cluster.boot(id).await;
    }
    let next = ready(&cluster).await;
    put(&next, &history, "k".into(), "afterwards".into()).await;
    let last = settle(&mut cluster, 3).await?;
    check(&history.all(), &written(&last)?)
}

#[test]
fn what_a_slow_leader_had_not_synced_outlives_a_power_cut() {
    for seed in 0..10 {
        simulate(async move {
            let verdict = a_slow_leader_loses_power(false, seed).await;
            verdict.unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        });
    }
}

#[test]
fn a_planted_leader_that_leads_on_after_its_restart_is_noticed() {
    simulate(async {
        a_slow_leader_loses_power(true, 0).await.expect_err("an acknowledged write is gone");
    });
}

#[test]
fn the_only_voter_leads_as_soon_as_it_is_up() {
    simulate(async {
        let mut cluster = Cluster::start(1, 1, options()).await;
        for _ in 0..3 {
            let up = Instant::now();
            let node = cluster.nodes().remove(0);
            node.linearizable().await.expect("it needs no other member");
            assert!(up.elapsed() < options().heartbeat, "{:?}", up.elapsed());
            cluster.crash(1).await;
            cluster.boot(1).await;
        }
    });
}

#[test]
fn a_leader_that_restarts_at_once_is_replaced_at_once() {
    for seed in 1..=10 {
        simulate(async move {
            let mut cluster = Cluster::start(3, seed, options()).await;
            let leader = ready(&cluster).await;
            sleep(Duration::from_secs(1)).await;
            let lost = Instant::now();
            cluster.kill(leader.id()).await;
            cluster.boot(leader.id()).await;
            ready(&cluster).await;
            let took = lost.elapsed();
            assert!(took < options().election, "seed {seed}: {took:?}");
        });
    }
}
