//! Fault injection tests that run real members with turmoil's network and clock and with simulated disks. One seed
//! determines all faults: one-way and two-way partitions, lost messages, power cuts that lose unsynced data, membership
//! changes, snapshots for lagging members, and leadership transfers. After all faults are repaired, the members must
//! agree and the history must be linearizable.
//!
//! `KV_SEED=n` runs one seed, `KV_SEEDS=n` that many (60 is a full run). A failure prints its seed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    etcdserverpb::{Member, PutRequest, RangeRequest},
    internal::{Op, op, reply},
};
use kv_core::View;
use kv_raft::{BoxFuture, Kind, LogStore, Machine, Node, Options, Peer, Transport, image};
use kv_store::MemoryStore;
use kv_wal::{
    Wal,
    sim::{SimDisk, Unsynced},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};
use turmoil::net::{TcpListener, TcpStream};

use crate::{
    cluster::{Rng, written},
    history::{Observation, Record, check},
};

const PORT: u16 = 2380;
const IMAGE: u8 = 255;

fn host(id: u64) -> String {
    format!("m{id}")
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Sends one frame on a new connection and reads one frame in reply.
async fn send_request(to: u64, kind: u8, payload: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((host(to), PORT))
        .await
        .map_err(|error| io::Error::new(io::ErrorKind::NotConnected, error))?;
    stream.write_u8(kind).await?;
    write(&mut stream, payload).await?;
    let good = stream.read_u8().await? == 1;
    let answer = read(&mut stream).await?;
    if good { Ok(answer) } else { Err(io::Error::other(String::from_utf8_lossy(&answer).into_owned())) }
}

async fn write(stream: &mut TcpStream, payload: &[u8]) -> io::Result<()> {
    stream.write_u32(payload.len() as u32).await?;
    stream.write_all(payload).await
}

async fn read(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}

struct Wire;

impl Transport for Wire {
    fn call<'a>(
        &'a self,
        to: u64,
        _: &'a Peer,
        kind: Kind,
        payload: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let answer = timeout(limit, send_request(to, kind as u8, &payload)).await;
            answer.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(Bytes::from)
        })
    }

    fn send_image<'a>(
        &'a self,
        to: u64,
        _: &'a Peer,
        head: Bytes,
        view: View,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let mut payload = (head.len() as u32).to_be_bytes().to_vec();
            payload.extend_from_slice(&head);
            for piece in image::pieces(&view)? {
                payload.extend_from_slice(&piece?);
            }
            let answer = timeout(Duration::from_secs(5), send_request(to, IMAGE, &payload)).await;
            answer.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(Bytes::from)
        })
    }
}

async fn answer(node: Node, mut stream: TcpStream, world: Arc<World>) -> io::Result<()> {
    let kind = stream.read_u8().await?;
    let payload = Bytes::from(read(&mut stream).await?);
    let answer = if kind == IMAGE {
        world.count(|counts| counts.images += 1);
        install(&node, payload).await
    } else {
        let kind = Kind::try_from(i32::from(kind)).map_err(io::Error::other)?;
        node.answer(kind, payload).await
    };
    match answer {
        Ok(payload) => {
            stream.write_u8(1).await?;
            write(&mut stream, &payload).await
        }
        Err(error) => {
            stream.write_u8(0).await?;
            write(&mut stream, error.as_bytes()).await
        }
    }
}

async fn install(node: &Node, mut payload: Bytes) -> Result<Bytes, String> {
    let length = u32::from_be_bytes(payload.split_to(4).as_ref().try_into().map_err(|_| "short")?) as usize;
    let head = payload.split_to(length);
    let mut incoming = node.begin_image().map_err(|error| error.to_string())?;
    let pairs = image::pairs(payload).map_err(|error| error.to_string())?;
    incoming.add(pairs).map_err(|error| error.to_string())?;
    let collected = incoming.finish().map_err(|error| error.to_string())?;
    node.install_image(head, collected).await
}

/// The counts of planned events that actually happened.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    crashes: u64,
    images: u64,
    joined: u64,
    left: u64,
}

/// The data that survives a member's power loss.
#[derive(Clone, Default)]
struct Stored {
    disk: SimDisk,
    store: MemoryStore,
}

/// What all members and the fault injector share.
struct World {
    seed: u64,
    initial_members: u64,
    stored: BTreeMap<u64, Stored>,
    nodes: Mutex<BTreeMap<u64, Node>>,
    records: Mutex<Vec<Record>>,
    /// The pending membership changes. Each is proposed by whichever member takes it first.
    pending_changes: Mutex<VecDeque<Op>>,
    calm: Mutex<bool>,
    counts: Mutex<Counts>,
    boots: Mutex<u64>,
    /// How long members' logs take to sync.
    syncs: Mutex<BTreeMap<u64, Duration>>,
}

impl World {
    fn new(seed: u64, initial_members: u64, all: u64) -> Self {
        Self {
            seed,
            initial_members,
            stored: (1..=all).map(|id| (id, Stored::default())).collect(),
            nodes: Mutex::default(),
            records: Mutex::default(),
            pending_changes: Mutex::default(),
            calm: Mutex::default(),
            counts: Mutex::default(),
            boots: Mutex::default(),
            syncs: Mutex::default(),
        }
    }

    fn sync_takes(&self, id: u64) -> Duration {
        self.syncs.lock().expect("no panics inside").get(&id).copied().unwrap_or_default()
    }

    fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.counts.lock().expect("no panics inside"));
    }

    fn is_calm(&self) -> bool {
        *self.calm.lock().expect("no panics inside")
    }

    fn nodes(&self) -> BTreeMap<u64, Node> {
        self.nodes.lock().expect("no panics inside").clone()
    }

    fn record(&self, began: Duration, revision: i64, saw: Observation) {
        let record = Record { began, ended: now(), revision, saw };
        self.records.lock().expect("no panics inside").push(record);
    }
}

fn peer(id: u64) -> Peer {
    Peer { name: host(id), urls: vec![format!("sim://{id}")] }
}

fn options() -> Options {
    Options {
        heartbeat: Duration::from_millis(50),
        election: Duration::from_millis(300),
        request_timeout: Duration::from_secs(2),
        flush_interval: Duration::from_millis(300),
        kept_entries: 20,
        purge_step: 10,
        ..Options::default()
    }
}

/// Runs a member until it loses power.
async fn live(world: Arc<World>, id: u64) -> Result<(), Box<dyn std::error::Error>> {
    let Stored { disk, store } = world.stored[&id].clone();
    let wal = Wal::open(Arc::new(disk), kv_wal::Options { segment_bytes: 16 << 10 })?;
    let disks = world.clone();
    let (log, _writer) = LogStore::open_simulated(wal, move || disks.sync_takes(id))?;
    let machine = Machine::open(Arc::new(store))?;
    let node = Node::start(id, options(), log, machine, Arc::new(Wire)).await?;
    world.nodes.lock().expect("no panics inside").insert(id, node.clone());
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let boot = {
        let mut boots = world.boots.lock().expect("no panics inside");
        *boots += 1;
        *boots
    };
    for client in 0..2 {
        tokio::spawn(client_of(
            world.clone(),
            node.clone(),
            Rng::new(world.seed * 1000 + boot * 10 + client),
        ));
    }
    if id <= world.initial_members {
        let node = node.clone();
        let initial_members = (1..=world.initial_members).map(|id| (id, peer(id))).collect();
        tokio::spawn(async move { node.bootstrap(initial_members).await });
    }
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(answer(node.clone(), stream, world.clone()));
    }
}

/// Writes and reads a few keys through one member, and proposes pending membership changes through it.
async fn client_of(world: Arc<World>, node: Node, mut rng: Rng) {
    for number in 0.. {
        sleep(Duration::from_millis(10 + rng.roll(60))).await;
        if world.is_calm() {
            return;
        }
        let submit = world.pending_changes.lock().expect("no panics inside").pop_front();
        if let Some(submit) = submit
            && node.propose(submit.clone()).await.is_err()
        {
            world.pending_changes.lock().expect("no panics inside").push_back(submit);
        }
        let key = format!("k{}", rng.roll(4));
        let work = async {
            match rng.roll(5) {
                0..3 => {
                    put(&world, &node, key, format!("{}/{number}/{}", node.id(), rng.roll(1 << 30))).await
                }
                _ => get(&world, &node, key).await,
            }
        };
        let _ = timeout(Duration::from_secs(4), work).await;
    }
}

async fn put(world: &World, node: &Node, key: String, value: String) {
    let began = now();
    let request = PutRequest { key: key.clone().into(), value: value.clone().into(), ..Default::default() };
    // A failed write may or may not have been applied; the final history shows which.
    if let Ok(reply) = node.propose(Op { op: Some(op::Op::Put(request)) }).await
        && let Some(reply::Reply::Put(reply)) = reply.reply
    {
        world.record(began, reply.header.unwrap_or_default().revision, Observation::Wrote { key, value });
    }
}

async fn get(world: &World, node: &Node, key: String) {
    let began = now();
    if let Ok(view) = node.linearizable().await {
        let request = RangeRequest { key: key.clone().into(), ..Default::default() };
        let found = view.range(&request).expect("memory");
        let value = found.kvs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned());
        world.record(began, view.revision(), Observation::Read { key, value });
    }
}

/// The simulation, and its fault injector.
struct Chaos<'s> {
    sim: turmoil::Sim<'s>,
    world: Arc<World>,
    rng: Rng,
    down: BTreeSet<u64>,
    /// The members that may be added to and removed from the cluster.
    spares: Vec<u64>,
    members: BTreeSet<u64>,
}

impl Chaos<'_> {
    fn new(seed: u64) -> Self {
        let initial_members = if seed % 4 == 3 { 5 } else { 3 };
        let all = initial_members + 2;
        let world = Arc::new(World::new(seed, initial_members, all));
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(5))
            .min_message_latency(Duration::from_micros(200))
            .max_message_latency(Duration::from_millis(4))
            .simulation_duration(Duration::from_secs(3600))
            .tcp_capacity(4096)
            .build();
        for id in 1..=all {
            let world = world.clone();
            sim.host(host(id), move || live(world.clone(), id));
        }
        let spares = (initial_members + 1..=all).collect();
        let members = (1..=initial_members).collect();
        Self { sim, world, rng: Rng::new(seed + 7), down: BTreeSet::new(), spares, members }
    }

    fn pass(&mut self, time: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.sim.step().map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn all(&self) -> Vec<u64> {
        self.world.stored.keys().copied().collect()
    }

    fn crash(&mut self, id: u64) {
        self.sim.crash(host(id));
        self.world.nodes.lock().expect("no panics inside").remove(&id);
        self.world.stored[&id].disk.crash(Unsynced::Lost);
        self.down.insert(id);
        self.world.count(|counts| counts.crashes += 1);
    }

    fn boot(&mut self, id: u64) {
        self.sim.bounce(host(id));
        self.down.remove(&id);
    }

    fn between(&mut self, some: &[u64], one_way: bool) {
        for a in self.all().into_iter().filter(|id| some.contains(id)) {
            for b in self.all().into_iter().filter(|id| !some.contains(id)) {
                match one_way {
                    true => self.sim.partition_oneway(host(a), host(b)),
                    false => self.sim.partition(host(a), host(b)),
                }
            }
        }
    }

    fn heal(&mut self) {
        for a in self.all() {
            for b in self.all().into_iter().filter(|b| *b != a) {
                self.sim.repair_oneway(host(a), host(b));
            }
        }
        self.sim.set_fail_rate(0.0);
    }

    fn submit(&self, op: op::Op) {
        self.world.pending_changes.lock().expect("no panics inside").push_back(Op { op: Some(op) });
    }

    fn trouble(&mut self) {
        let all = self.all();
        let victim = all[self.rng.roll(all.len() as u64) as usize];
        match self.rng.roll(12) {
            0 => self.between(&[victim], false),
            1 => self.between(&[victim], true),
            2 => {
                let other = all[self.rng.roll(all.len() as u64) as usize];
                self.between(&[victim, other], false);
            }
            3 => {
                let rate = 0.02 + self.rng.roll(8) as f64 / 100.0;
                self.sim.set_fail_rate(rate);
            }
            4..=6 if self.down.contains(&victim) => self.boot(victim),
            4..=6 => self.crash(victim),
            7 => {
                if let Some(id) = self.spares.pop() {
                    let Peer { name, urls } = peer(id);
                    let member = Member { id, name, peer_ur_ls: urls, ..Default::default() };
                    self.submit(op::Op::MemberSet(member));
                    self.members.insert(id);
                    self.world.count(|counts| counts.joined += 1);
                } else if self.members.len() > 3 && self.members.contains(&victim) {
                    self.submit(op::Op::MemberRemove(victim));
                    self.members.remove(&victim);
                    self.world.count(|counts| counts.left += 1);
                }
            }
            8 => {
                let takes = Duration::from_millis(self.rng.roll(300));
                self.world.syncs.lock().expect("no panics inside").insert(victim, takes);
            }
            9 => self.cut_all(victim),
            _ => self.heal(),
        }
    }

    /// Cuts all members' power at once, then restarts them one by one, beginning with `first`.
    fn cut_all(&mut self, first: u64) {
        for id in self.all().into_iter().filter(|id| !self.down.contains(id)).collect::<Vec<_>>() {
            self.crash(id);
        }
        let all = self.all();
        let (before, after) = all.split_at(all.iter().position(|id| *id == first).unwrap_or(0));
        for id in after.iter().chain(before) {
            self.boot(*id);
        }
    }

    /// Repairs all faults, and returns a view that all members agree on.
    fn settle(&mut self) -> Result<View, String> {
        self.heal();
        self.world.syncs.lock().expect("no panics inside").clear();
        for id in self.down.clone() {
            self.boot(id);
        }
        self.pass(Duration::from_secs(2))?;
        *self.world.calm.lock().expect("no panics inside") = true;
        let mut wrong = String::new();
        for _ in 0..300 {
            self.pass(Duration::from_millis(200))?;
            match self.agreed() {
                Ok(view) => return Ok(view),
                Err(why) => wrong = why,
            }
        }
        Err(wrong)
    }

    fn agreed(&self) -> Result<View, String> {
        let nodes = self.world.nodes();
        let leader = nodes.values().filter(|node| node.is_leader()).max_by_key(|node| node.term());
        let view = leader.ok_or("no member leads after all was repaired")?.view();
        let members = view.members().map_err(|error| error.to_string())?;
        let mut hashes = BTreeMap::new();
        for member in &members {
            let node = nodes.get(&member.id).ok_or("a member is down")?;
            let other = node.view();
            if other.revision() != view.revision() {
                return Err(format!(
                    "member {} is at {}, the leader at {}",
                    member.id,
                    other.revision(),
                    view.revision()
                ));
            }
            hashes.insert(member.id, other.hash(0).map_err(|error| error.to_string())?);
        }
        let first = hashes.values().next().ok_or("no members")?;
        if hashes.values().all(|hash| hash == first) {
            Ok(view)
        } else {
            Err(format!("members differ: {hashes:?}"))
        }
    }
}

/// Runs one seed. Returns the number of checked responses and the event counts.
fn run_seed(seed: u64) -> Result<(usize, Counts), String> {
    let mut chaos = Chaos::new(seed);
    chaos.pass(Duration::from_millis(1500))?;
    for _ in 0..12 {
        let pause = 150 + chaos.rng.roll(600);
        chaos.pass(Duration::from_millis(pause))?;
        chaos.trouble();
    }
    let last = chaos.settle()?;
    let records = chaos.world.records.lock().expect("no panics inside").clone();
    check(&records, &written(&last)?)?;
    let counts = *chaos.world.counts.lock().expect("no panics inside");
    Ok((records.len(), counts))
}

/// The seeds that run first. Each adds and removes members, which few seeds do, and together they cover every kind of
/// fault.
const VARIED_SEEDS: [u64; 7] = [4, 5, 6, 35, 48, 53, 54];

/// Runs every fourth seed, starting at `first`, so that four tests share the work. By default, stops once the runs have
/// covered a crash, a snapshot transfer and a member removal.
fn run_seeds(first: u64) {
    let from_env = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let requested =
        from_env("KV_SEED").map(|seed| seed..seed + 1).or(from_env("KV_SEEDS").map(|count| 0..count));
    let is_default = requested.is_none();
    let mut seeds: Vec<u64> = requested.unwrap_or(0..60).filter(|seed| seed % 4 == first).collect();
    seeds.sort_by_key(|seed| !VARIED_SEEDS.contains(seed));
    let few = seeds.len() < 10;
    let mut is_covered = false;
    let mut checked = 0;
    let mut total = Counts::default();
    for seed in seeds {
        match run_seed(seed) {
            Ok((records, counts)) => {
                checked += records;
                total.crashes += counts.crashes;
                total.images += counts.images;
                total.joined += counts.joined;
                total.left += counts.left;
            }
            Err(wrong) => panic!("KV_SEED={seed}: {wrong}"),
        }
        is_covered = checked > 300 && total.images > 0 && total.left > 0 && total.crashes > 0;
        if is_default && is_covered {
            break;
        }
    }
    println!("{checked} answers checked, {total:?}");
    // The runs prove little unless they included snapshot transfers, membership changes and crashes.
    assert!(few || is_covered, "{total:?}");
}

#[test]
fn members_under_faults_never_lie_and_agree_afterwards() {
    run_seeds(0);
}

#[test]
fn members_under_other_faults_never_lie_and_agree_afterwards() {
    run_seeds(1);
}

#[test]
fn members_under_further_faults_never_lie_and_agree_afterwards() {
    run_seeds(2);
}

#[test]
fn five_members_under_faults_never_lie_and_agree_afterwards() {
    run_seeds(3);
}
