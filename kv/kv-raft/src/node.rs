//! The public interface of one Raft member. It starts the background tasks, which end with it.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use backoff::Backoff;
use bytes::Bytes;
use kv_api::{
    ErrorKind,
    internal::{Op, Reply},
};
use kv_core::View;
use kv_store::{Collected, Incoming};
use openraft::{
    Config, Raft, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{Fatal, InitializeError},
};
use serde::Serialize;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::Instant,
};

use crate::{
    Applied, Image, Kind, LogStore, Machine, Peer, Transport, TypeConfig,
    batch::{self, Batcher},
    contact::Contact,
    entry::{decode, encode},
    flush,
    follower::Acknowledged,
    hung_disk::PendingEntry,
    log::Writes,
    network::Network,
    one_way::{self, OneWay},
    read, reconcile,
    space::{self, Space},
    timing::Timing,
    transfers::Transfers,
    types::{Meta, Snapshot, Vote},
};

/// How long serializable reads wait for a leader after a start, in election timeouts.
const RECOVERY: u32 = 3;
/// The pauses of a request that waits for a leader.
pub(crate) const RETRIES: Backoff = Backoff::from_millis(10, 100);

/// A member's timeouts and log retention settings.
#[derive(Debug, Clone)]
pub struct Options {
    pub heartbeat: Duration,
    /// The election timeout. A member campaigns after 1 to 1.5 times this long without a heartbeat.
    pub election: Duration,
    /// The timeout of a proposal or a read.
    pub request_timeout: Duration,
    /// The interval between flushes of the state while it changes. A few small changes may wait longer, for
    /// `Tuning::quiet_interval`.
    pub flush_interval: Duration,
    /// The number of log entries that are kept even though the stored state already includes them.
    pub kept_entries: u64,
    pub purge_step: u64,
    /// The size limit for kept entries. If entries are large, fewer are kept.
    pub kept_bytes: u64,
    /// Whether a read waits for a quorum to confirm the leader. Only a test that deliberately injects a bug turns this
    /// off.
    pub confirm_reads: bool,
    /// Whether a restarted leader continues its term. That is unsafe, because the leader may lack acknowledged entries
    /// that other members have synced, and would reuse their indices. Only a test that deliberately injects a bug turns
    /// this on.
    pub restore_leader: bool,
    /// The proposer's clock, milliseconds since 1970.
    pub clock: fn() -> i64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(1000),
            request_timeout: Duration::from_secs(7),
            flush_interval: Duration::from_secs(1),
            kept_entries: flush::KEPT_ENTRIES,
            purge_step: flush::PURGE_STEP,
            kept_bytes: flush::KEPT_BYTES,
            confirm_reads: true,
            restore_leader: false,
            clock: wall_clock,
        }
    }
}

fn wall_clock() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the timing of elections is not possible")]
    Timing(#[source] openraft::ConfigError),
    #[error("could not start from what is stored: {0}")]
    Stored(String),
}

/// A member's current view of the cluster's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub id: u64,
    pub term: u64,
    pub leader: Option<u64>,
    /// Index of the last entry of the log, counted as etcd does, from 1.
    pub last_index: u64,
    pub applied_index: u64,
    pub is_voter: bool,
    /// The log index that each other member is known to have. Only the leader fills this in.
    pub matched: BTreeMap<u64, u64>,
}

pub(crate) type RaftHandle = Raft<TypeConfig, Machine>;

pub(crate) struct Inner {
    pub(crate) id: u64,
    pub(crate) raft: RaftHandle,
    pub(crate) machine: Machine,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) options: Options,
    pub(crate) proposals: Batcher,
    pub(crate) reads: mpsc::Sender<oneshot::Sender<Result<u64, ErrorKind>>>,
    pub(crate) log: kv_wal::Reader,
    pub(crate) contact: Contact,
    pub(crate) acknowledged: Acknowledged,
    /// The lock that is held while this member checks whether the leader's process has exited.
    pub(crate) succession: tokio::sync::Mutex<()>,
    pub(crate) log_writes: Arc<Writes>,
    pub(crate) pending: PendingEntry,
    pub(crate) one_way: Arc<OneWay>,
    started: Instant,
    /// Whether the state includes everything that this member had applied before its restart.
    has_recovered: AtomicBool,
    pub(crate) space: Arc<Space>,
    pub(crate) transfers: Arc<Transfers>,
    tasks: Mutex<JoinSet<()>>,
}

/// A Raft member. Clones refer to the same member.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

impl Node {
    /// Starts a member on its log and state. A new member then waits for calls from other members, or for
    /// [`Node::bootstrap`].
    ///
    /// # Errors
    /// Fails if the stored log or state is unusable.
    pub async fn start(
        id: u64,
        options: Options,
        log: LogStore,
        machine: Machine,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let config = Arc::new(config(&options).map_err(StartError::Timing)?);
        let space = Arc::new(Space::new(id));
        let transfers = Arc::<Transfers>::default();
        let one_way = Arc::<OneWay>::default();
        let has_recovered = AtomicBool::new(log.is_empty());
        let network = Network {
            transport: transport.clone(),
            directory: Arc::default(),
            one_way: one_way.clone(),
            space: space.clone(),
            transfers: transfers.clone(),
        };
        let directory = network.directory.clone();
        let log_writes = log.writes();
        let on_disk = log.reader();
        let raft = Raft::new(id, config, network, log, machine.clone())
            .await
            .map_err(|fatal| StartError::Stored(fatal.to_string()))?;
        let server = raft.server_metrics();
        let _ = directory
            .set(Box::new(move |id| server.borrow_watched().membership_config.get_node(&id).cloned()));
        let (reads, readers) = mpsc::channel(16 << 10);
        let tasks = Mutex::new(JoinSet::new());
        let node = Self {
            inner: Arc::new(Inner {
                id,
                raft,
                machine,
                transport,
                options,
                proposals: Batcher::default(),
                reads,
                log: on_disk,
                contact: Contact::default(),
                acknowledged: Acknowledged::default(),
                succession: tokio::sync::Mutex::default(),
                log_writes,
                pending: PendingEntry::default(),
                one_way,
                started: Instant::now(),
                has_recovered,
                space,
                transfers,
                tasks,
            }),
        };
        {
            let mut tasks = node.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            tasks.spawn(batch::run(node.clone()));
            tasks.spawn(read::run(node.clone(), readers));
            tasks.spawn(flush::run(node.clone()));
            tasks.spawn(reconcile::run(node.clone()));
            tasks.spawn(one_way::run(node.clone()));
            tasks.spawn(space::run(node.clone()));
            tasks.spawn(crate::timers::run(node.clone()));
        }
        node.lead_if_alone().await.map_err(|fatal| StartError::Stored(fatal.to_string()))?;
        Ok(node)
    }

    /// Starts an election at once if this member is the only voter, since it needs no other vote.
    async fn lead_if_alone(&self) -> Result<(), Fatal<TypeConfig>> {
        let id = self.inner.id;
        let alone = self.inner.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective();
            membership.voter_ids().eq([id])
        });
        if alone.await? { self.inner.raft.trigger().elect(false).await } else { Ok(()) }
    }

    /// Returns this member's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// Bootstraps a cluster of these voters. All initial members pass the same list. A member that already has a log
    /// continues with that log.
    ///
    /// # Errors
    /// Fails if the member stopped.
    pub async fn bootstrap(&self, members: BTreeMap<u64, Peer>) -> io::Result<()> {
        match self.inner.raft.initialize(members).await {
            Ok(()) => self.lead_if_alone().await.map_err(io::Error::other),
            Err(error) => match error.api_error() {
                Some(InitializeError::NotAllowed(_)) => Ok(()),
                _ => Err(io::Error::other(error.to_string())),
            },
        }
    }

    /// An alias of [`Self::bootstrap`], under the name that earlier releases used.
    #[doc(hidden)]
    #[deprecated(note = "use `bootstrap`")]
    pub async fn found(&self, members: BTreeMap<u64, Peer>) -> io::Result<()> {
        self.bootstrap(members).await
    }

    /// Performs an operation on the whole cluster, wherever the leader is. A reply may be an error.
    ///
    /// # Errors
    /// Fails if there is no leader, if the outcome is unknown at the request timeout, or if [`kv_core::check_op`]
    /// rejects the operation. Fails with `NoSpace` if it would add data and no quorum has room.
    pub async fn propose(&self, op: Op) -> Result<Reply, ErrorKind> {
        kv_core::check_op(&op)?;
        match self.admit(&op).await {
            Ok(_admitted) => batch::propose(self, op).await,
            Err(ErrorKind::NoSpace) => Box::pin(batch::propose_via_peer(self, op)).await,
            Err(kind) => Err(kind),
        }
    }

    /// Returns a view that has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// Fails if no quorum confirms the read within the request timeout.
    pub async fn linearizable(&self) -> Result<View, ErrorKind> {
        let index = self.read_index().await?;
        let mut applied = self.applied();
        if self.is_stalled() && *applied.borrow() <= index {
            return Err(ErrorKind::Unhealthy);
        }
        let limit = self.inner.options.request_timeout;
        // `wait_for` returns a guard on the channel. The guard is dropped at once, because it must not be held while
        // `view` takes the state's lock.
        let reached = tokio::time::timeout(limit, applied.wait_for(|next| *next > index)).await;
        let reached = reached.is_ok_and(|moved| moved.is_ok());
        if !reached {
            return Err(ErrorKind::Timeout);
        }
        self.inner.has_recovered.store(true, Ordering::Release);
        Ok(self.view())
    }

    /// Returns a view that may be behind the cluster. Just after the member starts, this method first waits for it to
    /// catch up, because a crash makes a member forget that its last entries were committed. Without the wait, a client
    /// could see older data than it saw before the crash.
    pub async fn serializable(&self) -> View {
        let deadline = self.inner.started + self.inner.options.election * RECOVERY;
        if !self.inner.has_recovered.load(Ordering::Acquire)
            && Instant::now() < deadline
            && let Ok(Ok(view)) = tokio::time::timeout_at(deadline, self.linearizable()).await
        {
            return view;
        }
        // Repairs must be able to read without a quorum.
        self.view()
    }

    pub(crate) async fn read_index(&self) -> Result<u64, ErrorKind> {
        let (sender, receiver) = oneshot::channel();
        self.inner.reads.try_send(sender).map_err(|_| ErrorKind::TooManyRequests)?;
        receiver.await.unwrap_or(Err(ErrorKind::Stopped))
    }

    /// Returns this member's local state, which may be stale.
    #[must_use]
    pub fn view(&self) -> View {
        self.inner.machine.view()
    }

    /// Returns the state for a backup, possibly reading the disk. If there is no leader, the result also includes all
    /// log entries that have not been applied yet. Those entries may have been acknowledged, because a member learns of
    /// commits late and forgets commits in a power loss.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn view_for_backup(&self) -> io::Result<View> {
        if self.has_leader() {
            return Ok(self.view());
        }
        let whole = self.inner.machine.view_after(&self.inner.log);
        // A leader that has appeared meanwhile may have replaced entries.
        if self.has_leader() { Ok(self.view()) } else { whole }
    }

    /// Returns the revision of [`Node::view`] without creating a view.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.inner.machine.shared.revision.load(Ordering::Acquire)
    }

    /// Returns the compacted revision of [`Node::view`] without creating a view.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.inner.machine.shared.compacted.load(Ordering::Acquire)
    }

    /// Returns the bytes that [`Node::view`] counts against the quota, without creating a view.
    #[must_use]
    pub fn live_bytes(&self) -> i64 {
        self.inner.machine.shared.live_bytes.load(Ordering::Acquire)
    }

    /// Subscribes to the number of applied entries, which changes after each update of the view.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.machine.shared.applied.subscribe()
    }

    /// Returns the bytes the state takes on disk.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.inner.machine.shared.store.size()
    }

    /// Returns the bytes that can still be stored.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.inner.machine.shared.store.free()
    }

    /// Returns two histograms: the durations of synced log writes, and the durations of storing the state.
    #[must_use]
    pub fn disk(&self) -> (&Timing, &Timing) {
        (&self.inner.log_writes.timing, &self.inner.machine.shared.stores)
    }

    /// Returns the counts of operations applied since the member started.
    #[must_use]
    pub fn counts(&self) -> &Applied {
        &self.inner.machine.shared.counts
    }

    /// Returns what this member knows of the cluster now.
    #[must_use]
    pub fn status(&self) -> Status {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten();
        Status {
            id: self.inner.id,
            term: metrics.current_term,
            leader: metrics.current_leader,
            last_index: metrics.last_log_index.map_or(0, |index| index + 1),
            applied_index: *self.inner.machine.shared.applied.borrow(),
            is_voter: metrics.membership_config.voter_ids().any(|id| id == self.inner.id),
            matched: matched.filter_map(|(id, at)| Some((*id, at.as_ref()?.index + 1))).collect(),
        }
    }

    /// Returns the term this member knows of.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    /// Returns the leader's ID, as far as this member knows.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().current_leader
    }

    /// Returns whether this member leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.inner.id)
    }

    /// Returns whether this member is a voter.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.inner.raft.metrics().borrow_watched().membership_config.voter_ids().any(|id| id == self.inner.id)
    }

    /// Waits for a leader other than `last`. Returns `None` if this member has stopped.
    pub async fn next_leader(&self, last: Option<u64>) -> Option<u64> {
        let mut metrics = self.inner.raft.server_metrics();
        loop {
            let leader = metrics.borrow_watched().current_leader;
            if leader.is_some() && leader != last {
                return leader;
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Transfers leadership to another voter, and waits until that voter leads.
    ///
    /// # Errors
    /// Fails if this member is not the leader, or if the target is not a voter or does not take over in time.
    pub async fn move_leader(&self, to: u64) -> Result<(), ErrorKind> {
        if !self.is_leader() {
            return Err(ErrorKind::NotLeader);
        }
        if !self.inner.raft.voter_ids().any(|id| id == to) {
            return Err(ErrorKind::BadLeaderTransferee);
        }
        if to == self.inner.id {
            return Ok(());
        }
        self.inner.raft.trigger().transfer_leader(to).await.map_err(|_| ErrorKind::Stopped)?;
        let limit = self.inner.options.election * 4;
        let moved = async {
            while self.leader() != Some(to) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(limit, moved).await.map_err(|_| ErrorKind::TimeoutDueToLeaderFail)
    }

    /// Sends an application request to the member `to`, or to the leader if `to` is `None`.
    ///
    /// # Errors
    /// Fails if the target is unknown, does not respond, or loses leadership meanwhile. The request may still have been
    /// executed.
    pub async fn call_member(&self, to: Option<u64>, kind: Kind, payload: Bytes) -> Result<Bytes, ErrorKind> {
        let to = to.or_else(|| self.leader()).ok_or(ErrorKind::NoLeader)?;
        let peer = self.peer(to).ok_or(ErrorKind::NoLeader)?;
        let limit = self.inner.options.request_timeout;
        let suspect_if_slow = async {
            tokio::time::sleep(self.inner.options.election / 2).await;
            self.inner.one_way.suspected.notify_one();
            std::future::pending().await
        };
        let answer: io::Result<Bytes> = tokio::select! {
            never = suspect_if_slow => never,
            answer = self.inner.transport.call(to, &peer, kind, payload, limit) => answer,
            // A leader whose machine is down never answers. Stop waiting once it is deposed, so that its successor can
            // be called at once.
            () = self.deposed(to) => return Err(ErrorKind::TimeoutDueToLeaderFail),
        };
        if answer.is_err() {
            self.inner.one_way.suspected.notify_one();
        }
        answer.map_err(|error| match error.kind() {
            // Nothing was sent: there is no such leader any more.
            io::ErrorKind::NotConnected | io::ErrorKind::ConnectionRefused => ErrorKind::NoLeader,
            _ => error.to_string().parse().unwrap_or(ErrorKind::TimeoutDueToConnectionLost),
        })
    }

    /// An alias of [`Self::call_member`], under the name that earlier releases used.
    #[doc(hidden)]
    #[deprecated(note = "use `call_member`")]
    pub async fn ask(&self, to: Option<u64>, kind: Kind, payload: Bytes) -> Result<Bytes, ErrorKind> {
        self.call_member(to, kind, payload).await
    }

    /// Waits until the member `id` loses leadership. Never returns if that member is not the leader now.
    pub(crate) async fn deposed(&self, id: u64) {
        let mut metrics = self.inner.raft.server_metrics();
        let leads = |leader: Option<u64>| leader == Some(id);
        if !leads(metrics.borrow_watched().current_leader) {
            return std::future::pending().await;
        }
        while metrics.changed().await.is_ok() {
            if !leads(metrics.borrow_watched().current_leader) {
                return;
            }
        }
    }

    /// Returns whether the member `id` is in the log's membership.
    #[must_use]
    pub fn replicates_to(&self, id: u64) -> bool {
        self.inner.raft.metrics().borrow_watched().membership_config.get_node(&id).is_some()
    }

    pub(crate) fn peer(&self, id: u64) -> Option<Peer> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_node(&id).cloned()
    }

    /// Answers a call of another member.
    ///
    /// # Errors
    /// Fails with a message for the calling member: an error kind's name or a description.
    pub async fn answer(&self, kind: Kind, payload: Bytes) -> Result<Bytes, String> {
        let raft = &self.inner.raft;
        match kind {
            Kind::Append => self.append(&payload).await.map_err(|error| error.to_string()),
            Kind::Vote => reply(raft.vote(decode_call(&payload)?).await),
            Kind::PreVote => reply(raft.pre_vote(decode_call(&payload)?).await),
            Kind::Transfer => reply(raft.handle_transfer_leader(decode_call(&payload)?).await),
            Kind::ReadIndex => read::answer(self).await,
            Kind::Propose => batch::answer(self, payload).await,
            Kind::KeepAlive | Kind::TimeToLive | Kind::Membership => Err("not a call of the log".to_owned()),
        }
    }

    /// Starts receiving a snapshot.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn begin_image(&self) -> io::Result<Box<dyn Incoming>> {
        if self.free_bytes() < space::MIN_FREE {
            self.inner.space.set_stalled(true);
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.inner.machine.shared.store.begin()
    }

    /// Installs a received snapshot.
    ///
    /// # Errors
    /// Fails with a message for the calling member.
    pub async fn install_image(&self, head: Bytes, collected: Collected) -> Result<Bytes, String> {
        let (vote, meta): (Vote, Meta) = decode_call(&head)?;
        let file = if let Collected::File(path) = &collected { Some(path.clone()) } else { None };
        let snapshot = Snapshot { meta, snapshot: Image::Collected(collected) };
        self.inner.space.set_stalled(false);
        let node = self.clone();
        // A separate task installs the snapshot, so that the file is cleaned up even if the caller gives up.
        let installing = tokio::spawn(async move {
            let answer = reply(node.inner.raft.install_full_snapshot(vote, snapshot).await);
            // The file is still at this path if the snapshot was not needed, or came from a former leader.
            if let Some(file) = file {
                let removed = tokio::task::spawn_blocking(move || std::fs::remove_file(file)).await;
                if let Ok(Err(error)) = removed
                    && error.kind() != io::ErrorKind::NotFound
                {
                    tracing::warn!(%error, "could not delete a snapshot that was not needed");
                }
            }
            answer
        });
        installing.await.map_err(|error| error.to_string())?
    }

    /// Waits until the member stops because of a disk failure or a bug. The process must then exit.
    pub async fn stopped(&self) -> String {
        // This channel closes when the Raft core stops. The full `metrics` channel changes with every write, and would
        // wake this task each time.
        let mut core = self.inner.raft.server_metrics();
        while core.changed().await.is_ok() {}
        match &self.inner.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the log's core is gone".to_owned(),
        }
    }

    /// Stops the member without storing its state, as if the process were killed.
    pub async fn kill(&self) {
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        let _ = self.inner.raft.shutdown().await;
    }

    /// Stores the state and stops the member.
    pub async fn shut_down(&self) {
        let _ = self.inner.raft.shutdown().await;
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        if !flush::has_room_to_store(self) {
            tracing::warn!("the disk is full: the state is not stored on the way out; the log still has it");
        } else if let Err(error) = self.inner.machine.store() {
            tracing::warn!(%error, "could not store the state on the way out; the log still has it");
        }
    }
}

fn config(options: &Options) -> Result<Config, openraft::ConfigError> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    Config {
        cluster_name: "kv".to_owned(),
        // With `timers` in place of the tick, these are the timeouts of a heartbeat and of a vote request, and the
        // leader's lease. Each must be shorter than the next.
        enable_tick: false,
        heartbeat_interval: millis(options.election).saturating_sub(2).max(millis(options.heartbeat)),
        election_timeout_min: millis(options.election).saturating_sub(1),
        election_timeout_max: millis(options.election),
        install_snapshot_timeout: 600_000,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX >> 1,
        enable_pre_vote: Some(true),
        // A member whose disk was rolled back still votes, so let it catch up now instead of after the next election.
        allow_log_reversion: Some(true),
        enable_leader_restore: Some(options.restore_leader),
        ..Config::default()
    }
    .validate()
}

fn decode_call<T: serde::de::DeserializeOwned>(payload: &[u8]) -> Result<T, String> {
    decode(payload).map_err(|error| error.to_string())
}

fn reply<T: Serialize, E: std::fmt::Display>(result: Result<T, E>) -> Result<Bytes, String> {
    let answer = result.map_err(|error| error.to_string())?;
    encode(&answer).map_err(|error| error.to_string())
}
