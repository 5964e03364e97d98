//! Tests power cuts. Each of three members stores its data on a file system in an image file. To simulate a cut, all
//! processes are killed and the images are copied, which loses unsynced data. The members restart from the copies in
//! any order while clients write. No acknowledged write may be missing, and all members must agree.
//!
//! Cuts go on for about 20 seconds; `KV_POWER_CUTS=n` makes that many instead.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use kv_client::{Client, Config, WatchOptions, pb};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    disk::Disk,
    history::{Observation, Record, Writes, check},
    process::{KVD, Layout, Member},
    sandbox::{alone, block_on},
};

const MEMBERS: usize = 3;
const DISK_BYTES: u64 = 192 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum number of acknowledged writes between two power cuts.
const UNDER_LOAD: usize = 20;

fn client(urls: impl IntoIterator<Item = String>, limit: Duration) -> Client {
    let mut config = Config::new(urls);
    config.request_timeout = limit;
    Client::new(config).expect("plain URLs")
}

/// Writes keys continuously, ignoring errors, and records the writes that were acknowledged.
async fn write(client: Client, number: usize, epoch: Instant, records: Arc<Mutex<Vec<Record>>>) {
    for turn in 0..u32::MAX {
        let key = format!("k{}", turn % 5);
        let value = format!("{number}/{turn}");
        let began = epoch.elapsed();
        match client.put(key.clone(), value.clone()).await {
            Ok(revision) => {
                let record = Record {
                    began,
                    ended: epoch.elapsed(),
                    revision,
                    saw: Observation::Wrote { key, value },
                };
                records.lock().expect("no panics inside").push(record);
            }
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Returns a member's history up to revision `end`, and the member's hash at that revision.
async fn history(url: &str, end: i64) -> (Writes, u32) {
    let client = client([url.to_owned()], Duration::from_secs(10));
    let deadline = Instant::now() + TIMEOUT;
    // Once the member answers a linearizable read, it has applied everything up to the final revision.
    while let Err(error) = client.get("healthy?").await {
        assert!(Instant::now() < deadline, "{url} does not come back: {error}");
        sleep(Duration::from_millis(50)).await;
    }
    let mut watch = client.watch(WatchOptions::prefix("").from_revision(1)).await.expect("watched");
    let mut writes = Writes::new();
    let mut last = 0;
    while last < end {
        let watched = tokio::time::timeout(TIMEOUT, watch.next()).await.expect("goes on").expect("no end");
        for pair in watched.events.into_iter().filter_map(|event| event.kv) {
            last = last.max(pair.mod_revision);
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            if pair.mod_revision <= end {
                writes.entry(text(&pair.key)).or_default().insert(pair.mod_revision, text(&pair.value));
            }
        }
    }
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(client.channel());
    let reply = maintenance.hash_kv(pb::HashKvRequest { revision: end }).await.expect("hashed");
    (writes, reply.into_inner().hash)
}

/// A small random number generator for restart orders and pauses.
struct Rng {
    state: u64,
}

impl Rng {
    fn roll(&mut self, below: u64) -> u64 {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) % below
    }
}

/// Waits for `more` additional acknowledged writes.
async fn under_load(records: &Mutex<Vec<Record>>, more: usize) {
    let acknowledged = || records.lock().expect("no panics inside").len();
    let before = acknowledged();
    let began = Instant::now();
    while acknowledged() < before + more {
        assert!(began.elapsed() < TIMEOUT, "clients write no more");
        sleep(Duration::from_millis(1)).await;
    }
}

async fn cut_again_and_again(layouts: &[Layout], disks: &mut [Disk]) {
    let cluster = layouts.iter().map(|at| format!("{}={}", at.name, at.peer)).collect::<Vec<_>>().join(",");
    let more = ["--initial-cluster", &cluster];
    let mut members: Vec<Member> = layouts.iter().map(|at| Member::start(KVD, at, &more)).collect();
    let urls: Vec<String> = layouts.iter().map(|at| at.client.clone()).collect();
    let all = client(urls.clone(), Duration::from_secs(5));
    let epoch = Instant::now();
    while all.put("k0", "begins").await.is_err() {
        assert!(epoch.elapsed() < TIMEOUT, "the cluster does not form");
        sleep(Duration::from_millis(50)).await;
    }
    let records: Arc<Mutex<Vec<Record>>> = Arc::default();
    let mut writers = JoinSet::new();
    for number in 0..6 {
        let one = client([urls[number % MEMBERS].clone()], Duration::from_secs(2));
        writers.spawn(write(one, number, epoch, records.clone()));
    }
    let wanted: Option<usize> = std::env::var("KV_POWER_CUTS").ok().and_then(|cuts| cuts.parse().ok());
    let mut rng = Rng { state: u64::from(std::process::id()) };
    let mut cuts = 0;
    let began = Instant::now();
    while wanted.map_or(began.elapsed() < Duration::from_secs(20), |wanted| cuts < wanted) {
        under_load(&records, UNDER_LOAD + rng.roll(30) as usize).await;
        members.iter_mut().for_each(Member::send_kill);
        disks.iter_mut().for_each(Disk::copy);
        members.iter_mut().for_each(Member::kill);
        disks.iter().for_each(Disk::replace);
        let first = rng.roll(MEMBERS as u64) as usize;
        for at in 0..MEMBERS {
            members[(first + at) % MEMBERS].restart();
            sleep(Duration::from_millis(rng.roll(2) * rng.roll(600))).await;
        }
        cuts += 1;
        let back = Instant::now();
        let end = loop {
            match all.put("end", cuts.to_string()).await {
                Ok(revision) => break revision,
                Err(error) => assert!(back.elapsed() < TIMEOUT, "cut {cuts}: no writes any more: {error}"),
            }
        };
        let seen = records.lock().expect("no panics inside").clone();
        let seen: Vec<Record> = seen.into_iter().filter(|record| record.revision <= end).collect();
        let mut hashes = Vec::new();
        for url in &urls {
            let (writes, hash) = history(url, end).await;
            check(&seen, &writes).unwrap_or_else(|wrong| panic!("cut {cuts}, {url}: {wrong}"));
            hashes.push(hash);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "cut {cuts}: members differ: {hashes:?}");
    }
    let writes = records.lock().expect("no panics inside").len();
    println!("{cuts} power cuts, {writes} acknowledged writes");
    assert!(cuts > 0 && writes >= cuts * UNDER_LOAD, "{cuts} cuts, {writes} writes");
}

#[test]
fn acknowledged_writes_outlive_power_cuts() {
    alone(|| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let names = ["a", "b", "c"];
        let disks: Option<Vec<Disk>> =
            names.iter().map(|name| Disk::new(dir.path(), name, DISK_BYTES)).collect();
        let Some(mut disks) = disks else {
            must_run::skip("no loop device can be mounted here");
            return;
        };
        let layout = |name: &&str| {
            let mut layout = Layout::new(name, dir.path());
            layout.data.push("data");
            layout
        };
        let layouts: Vec<Layout> = names.iter().map(layout).collect();
        block_on(cut_again_and_again(&layouts, &mut disks));
    });
}
