//! Runs a cluster of real members on one thread, with simulated disks, network and time. One seed determines all
//! faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kv_core::View;
use kv_raft::{BoxFuture, Kind, LogStore, Machine, Node, Options, Peer, Transport, TypeConfig, image};
use kv_store::MemoryStore;
use kv_wal::{
    Wal,
    sim::{Faults, SimDisk, Unsynced},
};
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::task::AbortHandle;

use crate::history::Writes;

/// A small random number generator, so that a seed gives the same sequence everywhere.
#[derive(Clone)]
pub(crate) struct Rng {
    state: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1 }
    }

    pub(crate) fn roll(&mut self, below: u64) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        (self.state >> 11) % below.max(1)
    }
}

struct Network {
    rng: Rng,
    nodes: BTreeMap<u64, Node>,
    /// Pairs (from, to) between which nothing passes.
    cut: BTreeSet<(u64, u64)>,
    /// Pairs (from, to) whose calls are dropped, while answers pass.
    firewall: BTreeSet<(u64, u64)>,
    /// The number of lost messages per thousand.
    loss: u64,
    /// The minimum latency of a message.
    latency: Duration,
    votes: Votes,
}

/// The votes that members were observed to grant. After a member votes for a (term, candidate) pair, it must never vote
/// for a smaller pair.
#[derive(Default)]
pub(crate) struct Votes {
    given: BTreeMap<u64, (u64, u64)>,
    pub(crate) broken: Option<String>,
}

impl Votes {
    pub(crate) fn saw(&mut self, voter: u64, term: u64, candidate: u64) {
        let vote = (term, candidate);
        let before = self.given.insert(voter, vote);
        if let Some(before) = before.filter(|before| *before > vote) {
            self.broken = Some(format!("member {voter} gave its vote to {vote:?} after {before:?}"));
        }
    }

    fn overheard(&mut self, voter: u64, request: &[u8], answer: &[u8]) {
        let request: Result<VoteRequest<TypeConfig>, _> = postcard::from_bytes(request);
        let answer: Result<VoteResponse<TypeConfig>, _> = postcard::from_bytes(answer);
        if let (Ok(request), Ok(answer)) = (request, answer)
            && answer.vote_granted
        {
            let leader = request.vote.leader_id;
            self.saw(voter, leader.term, leader.node_id);
        }
    }
}

#[derive(Clone)]
struct Wire {
    from: u64,
    network: Arc<Mutex<Network>>,
}

impl Wire {
    /// Returns a message's one-way delay, or `None` if the message is lost.
    fn pass(&self, from: u64, to: u64) -> Option<Duration> {
        let mut network = self.network.lock().expect("no panics inside");
        let lost = network.loss;
        if network.cut.contains(&(from, to)) || network.rng.roll(1000) < lost {
            return None;
        }
        Some(network.latency + Duration::from_micros(200 + network.rng.roll(3000)))
    }

    async fn travel(&self, from: u64, to: u64, limit: Duration) -> io::Result<()> {
        match self.pass(from, to) {
            Some(delay) => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
            None => {
                tokio::time::sleep(limit.min(Duration::from_millis(300))).await;
                Err(io::ErrorKind::TimedOut.into())
            }
        }
    }

    fn target(&self, to: u64) -> io::Result<Node> {
        let network = self.network.lock().expect("no panics inside");
        network.nodes.get(&to).cloned().ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }
}

impl Transport for Wire {
    fn call<'a>(
        &'a self,
        to: u64,
        _: &'a Peer,
        kind: Kind,
        payload: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        let round_trip = async move {
            if self.network.lock().expect("no panics inside").firewall.contains(&(self.from, to)) {
                return std::future::pending().await;
            }
            self.travel(self.from, to, limit).await?;
            let target = self.target(to)?;
            let vote = (kind == Kind::Vote).then(|| payload.clone());
            let answer = target.answer(kind, payload).await.map_err(io::Error::other)?;
            if let Some(request) = vote {
                let mut network = self.network.lock().expect("no panics inside");
                network.votes.overheard(to, &request, &answer);
            }
            self.travel(to, self.from, limit).await?;
            Ok(answer)
        };
        Box::pin(async move { tokio::time::timeout(limit, round_trip).await? })
    }

    fn send_image<'a>(
        &'a self,
        to: u64,
        _: &'a Peer,
        head: Bytes,
        view: View,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            self.travel(self.from, to, Duration::from_secs(1)).await?;
            let target = self.target(to)?;
            let mut incoming = target.begin_image()?;
            for piece in image::pieces(&view)? {
                incoming.add(image::pairs(piece?)?)?;
            }
            target.install_image(head, incoming.finish()?).await.map_err(io::Error::other)
        })
    }
}

/// The data that survives a member's crash.
#[derive(Clone, Default)]
struct Stored {
    disk: SimDisk,
    store: MemoryStore,
    /// How long a sync of the log takes.
    sync_micros: Arc<AtomicU64>,
}

/// A simulated cluster with methods that inject faults.
pub(crate) struct Cluster {
    network: Arc<Mutex<Network>>,
    stored: BTreeMap<u64, Stored>,
    /// The tasks that write the logs of the members that are up.
    writers: BTreeMap<u64, AbortHandle>,
    options: Options,
}

impl Cluster {
    pub(crate) async fn start(size: u64, seed: u64, options: Options) -> Self {
        let network = Network {
            rng: Rng::new(seed),
            nodes: BTreeMap::new(),
            cut: BTreeSet::new(),
            firewall: BTreeSet::new(),
            loss: 0,
            latency: Duration::ZERO,
            votes: Votes::default(),
        };
        let stored = (1..=size).map(|id| (id, Stored::default())).collect();
        let mut cluster =
            Self { network: Arc::new(Mutex::new(network)), stored, writers: BTreeMap::new(), options };
        for id in 1..=size {
            cluster.boot(id).await;
        }
        cluster
    }

    fn peers(&self) -> BTreeMap<u64, Peer> {
        let peer = |id: &u64| Peer { name: format!("m{id}"), urls: vec![format!("sim://{id}")] };
        self.stored.keys().map(|id| (*id, peer(id))).collect()
    }

    pub(crate) async fn boot(&mut self, id: u64) {
        let Stored { disk, store, sync_micros } = self.stored[&id].clone();
        let wal =
            Wal::open(Arc::new(disk), kv_wal::Options { segment_bytes: 32 << 10 }).expect("the log is whole");
        let takes = move || Duration::from_micros(sync_micros.load(Ordering::Relaxed));
        let (log, writer) = LogStore::open_simulated(wal, takes).expect("the log is ours");
        self.writers.insert(id, writer);
        let machine = Machine::open(Arc::new(store)).expect("the state is ours");
        let wire = Wire { from: id, network: self.network.clone() };
        let node = Node::start(id, self.options.clone(), log, machine, Arc::new(wire)).await.expect("starts");
        self.network.lock().expect("no panics inside").nodes.insert(id, node.clone());
        node.bootstrap(self.peers()).await.expect("bootstraps");
    }

    /// Cuts a member's power.
    pub(crate) async fn crash(&mut self, id: u64) {
        self.crash_all(&[id]).await;
    }

    /// Cuts the power of these members at the same moment.
    pub(crate) async fn crash_all(&mut self, ids: &[u64]) {
        let mut gone = Vec::new();
        for id in ids {
            let node = self.network.lock().expect("no panics inside").nodes.remove(id);
            if let Some(node) = node {
                self.writers[id].abort();
                self.stored[id].disk.crash(Unsynced::Lost);
                gone.push(node);
            }
        }
        for node in gone {
            node.kill().await;
        }
    }

    /// Sets how long each sync of a member's log takes from now on.
    pub(crate) fn slow_down(&self, id: u64, sync: Duration) {
        self.stored[&id].sync_micros.store(sync.as_micros() as u64, Ordering::Relaxed);
    }

    /// Ends a member's process. Unlike a power loss, this closes its connections.
    pub(crate) async fn kill(&mut self, id: u64) {
        self.crash(id).await;
        for node in self.nodes() {
            tokio::spawn(async move { node.hung_up(id).await });
        }
    }

    /// Describes any violation of the voting rules so far.
    pub(crate) fn broken_votes(&self) -> Option<String> {
        self.network.lock().expect("no panics inside").votes.broken.clone()
    }

    /// Returns the vote a member has on its disk.
    pub(crate) fn stored_vote(&self, id: u64) -> Option<Bytes> {
        let disk = self.stored[&id].disk.copy();
        let wal = Wal::open(Arc::new(disk), kv_wal::Options { segment_bytes: 32 << 10 }).expect("whole");
        wal.slots().get(0).cloned()
    }

    /// Plants a bug by resetting the member's stored vote to `before`.
    pub(crate) fn forget_vote(&self, id: u64, before: Bytes) {
        let disk = self.stored[&id].disk.clone();
        let mut wal = Wal::open(Arc::new(disk), kv_wal::Options { segment_bytes: 32 << 10 }).expect("whole");
        wal.write(&[kv_wal::Record::Slot(0, before)]).expect("healthy");
    }

    pub(crate) fn set_faults(&self, id: u64, faults: Faults) {
        self.stored[&id].disk.set_faults(faults);
    }

    pub(crate) fn is_up(&self, id: u64) -> bool {
        self.network.lock().expect("no panics inside").nodes.contains_key(&id)
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        self.network.lock().expect("no panics inside").nodes.values().cloned().collect()
    }

    pub(crate) fn leader(&self) -> Option<Node> {
        let leaders = self.nodes().into_iter().filter(Node::is_leader);
        leaders.max_by_key(|node| node.status().term)
    }

    /// Partitions these members from the rest. With `one_way`, the rest can still send to them.
    pub(crate) fn isolate(&self, ids: &[u64], one_way: bool) {
        let mut network = self.network.lock().expect("no panics inside");
        for a in self.stored.keys().filter(|id| ids.contains(id)) {
            for b in self.stored.keys().filter(|id| !ids.contains(id)) {
                network.cut.insert((*a, *b));
                if !one_way {
                    network.cut.insert((*b, *a));
                }
            }
        }
    }

    pub(crate) fn drop_calls(&self, from: u64, to: u64) {
        self.network.lock().expect("no panics inside").firewall.insert((from, to));
    }

    pub(crate) fn heal(&self) {
        let mut network = self.network.lock().expect("no panics inside");
        network.cut.clear();
        network.firewall.clear();
        network.loss = 0;
        network.latency = Duration::ZERO;
    }

    /// Sets the round-trip time of calls.
    pub(crate) fn delay(&self, round_trip: Duration) {
        self.network.lock().expect("no panics inside").latency = round_trip / 2;
    }

    pub(crate) fn lose(&self, in_a_thousand: u64) {
        self.network.lock().expect("no panics inside").loss = in_a_thousand;
    }
}

/// Returns the history that a state holds.
pub(crate) fn written(last: &View) -> Result<Writes, String> {
    let (changes, _) = last.changes(2, usize::MAX).map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut writes = Writes::new();
    for change in &changes {
        let pair = change.event.kv.clone().unwrap_or_default();
        writes.entry(text(&pair.key)).or_default().insert(pair.mod_revision, text(&pair.value));
    }
    Ok(writes)
}
