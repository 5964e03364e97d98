//! Implements openraft's state machine on top of `kv-core`.
//!
//! One lock protects the state, and it is taken once per batch of entries. A new [`View`] is published after a batch
//! only if the previous view was read, because data shared with a view must be copied before it is modified. A reader
//! that finds no view takes the lock and creates one. `flush` decides what to store and when.

use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use kv_api::etcdserverpb::Member;
use kv_core::{Backend, LogEntry, Overlay, State, View};
use kv_store::{Collected, Store};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use prost::Message as _;
use tokio::sync::watch;

use crate::{
    Image, Replies, Statistics, Tuning, TypeConfig,
    entry::{decode, encode},
    hung_disk::CurrentWrite,
    image,
    timing::Timing,
    types::{Entry, LogId, Membership, Meta, Snapshot},
};

const APPLIED: &str = "applied";
const MEMBERSHIP: &str = "membership";

pub(crate) struct Live {
    pub(crate) state: State,
    pub(crate) applied: Option<LogId>,
    membership: Membership,
}

/// Counters of the operations applied since the member started.
#[derive(Debug, Default)]
pub struct Applied {
    pub puts: AtomicU64,
    /// The number of range deletions, plus one for each key of a lease that ended.
    pub deletes: AtomicU64,
    pub transactions: AtomicU64,
}

/// What the state machine shares with readers.
pub(crate) struct Shared {
    live: Mutex<Live>,
    pub(crate) store: Arc<dyn Store>,
    /// The view after the last batch, or `None` if no reader used the previous view.
    view: RwLock<Option<View>>,
    was_read: AtomicBool,
    /// The state's revision after the last batch.
    pub(crate) revision: AtomicI64,
    pub(crate) compacted: AtomicI64,
    pub(crate) live_bytes: AtomicI64,
    /// The last applied index plus one. It is updated after the view.
    pub(crate) applied: watch::Sender<u64>,
    /// The last durably stored index plus one.
    pub(crate) stored: AtomicU64,
    unstored_bytes: AtomicU64,
    /// The lock that serialises writes to the store.
    storing: Mutex<()>,
    pub(crate) stores: Timing,
    pub(crate) current_store: CurrentWrite,
    pub(crate) counts: Applied,
    pub(crate) statistics: Statistics,
    pub(crate) tuning: Mutex<Tuning>,
}

/// The Raft state machine. Clones refer to the same state.
#[derive(Clone)]
pub struct Machine {
    pub(crate) shared: Arc<Shared>,
}

impl Machine {
    /// Opens the state machine on the stored state.
    ///
    /// # Errors
    /// Fails if the stored state cannot be read.
    pub fn open(store: Arc<dyn Store>) -> io::Result<Self> {
        let live = load(&*store)?;
        let view = live.state.view().clone();
        let next = live.applied.map_or(0, |id| id.index + 1);
        let (applied, _) = watch::channel(next);
        Ok(Self {
            shared: Arc::new(Shared {
                live: Mutex::new(live),
                store,
                revision: AtomicI64::new(view.revision()),
                compacted: AtomicI64::new(view.compacted()),
                live_bytes: AtomicI64::new(view.live_bytes()),
                view: RwLock::new(Some(view)),
                was_read: AtomicBool::new(false),
                applied,
                stored: AtomicU64::new(next),
                unstored_bytes: AtomicU64::new(0),
                statistics: Statistics::default(),
                storing: Mutex::new(()),
                stores: Timing::default(),
                current_store: CurrentWrite::default(),
                counts: Applied::default(),
                tuning: Mutex::default(),
            }),
        })
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, Live> {
        self.shared.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state after the entries applied so far.
    #[must_use]
    pub fn view(&self) -> View {
        self.shared.was_read.store(true, Ordering::Relaxed);
        if let Some(view) = &*self.shared.view.read().unwrap_or_else(PoisonError::into_inner) {
            return view.clone();
        }
        let live = self.live();
        let view = live.state.view().clone();
        *self.published() = Some(view.clone());
        view
    }

    fn published(&self) -> RwLockWriteGuard<'_, Option<View>> {
        self.shared.view.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, live: &Live) {
        let view = live.state.view();
        let was_read = self.shared.was_read.swap(false, Ordering::Relaxed);
        let before = std::mem::replace(&mut *self.published(), was_read.then(|| view.clone()));
        drop(before);
        self.shared.revision.store(view.revision(), Ordering::Release);
        self.shared.compacted.store(view.compacted(), Ordering::Release);
        self.shared.live_bytes.store(view.live_bytes(), Ordering::Release);
        self.shared.unstored_bytes.store(live.state.unstored_bytes() as u64, Ordering::Release);
        let applied = live.applied.map_or(0, |id| id.index + 1);
        self.shared.applied.send_replace(applied);
    }

    pub(crate) fn unstored_bytes(&self) -> u64 {
        self.shared.unstored_bytes.load(Ordering::Acquire)
    }

    pub(crate) fn storing(&self) -> MutexGuard<'_, ()> {
        self.shared.storing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the state durably and returns its log position. The call may be retried after `StorageFull`.
    pub(crate) fn store(&self) -> io::Result<Option<LogId>> {
        self.store_holding(&self.storing())
    }

    pub(crate) fn store_holding(&self, storing: &MutexGuard<'_, ()>) -> io::Result<Option<LogId>> {
        let (changes, _, applied) = self.seal(storing)?;
        let started = Instant::now();
        self.shared.current_store.begin();
        let base = self.shared.store.store(&changes);
        self.shared.current_store.end();
        let base = base?;
        self.shared.stores.add(started.elapsed());
        self.stored(base, applied);
        Ok(applied)
    }

    /// Seals the changes to be stored. Returns the changes, a view that includes them, and the view's log position.
    pub(crate) fn seal(&self, _storing: &MutexGuard<'_, ()>) -> io::Result<(Overlay, View, Option<LogId>)> {
        let mut live = self.live();
        if let Some(applied) = live.applied {
            let applied = encode(&applied)?;
            let membership = encode(&live.membership)?;
            live.state.set_meta(APPLIED, applied);
            live.state.set_meta(MEMBERSHIP, membership);
        }
        let changes = live.state.seal();
        self.publish(&live);
        Ok((changes, live.state.view().clone(), live.applied))
    }

    /// Records that the changes sealed at position `applied` are now durable in `base`.
    pub(crate) fn stored(&self, base: Arc<dyn Backend>, applied: Option<LogId>) {
        let mut live = self.live();
        live.state.stored(base);
        self.shared.stored.store(applied.map_or(0, |id| id.index + 1), Ordering::Release);
        self.publish(&live);
    }

    /// Returns whether `log` still has all entries that follow this state. If not, the state's file was lost or
    /// replaced by an older file.
    #[must_use]
    pub fn is_continued_by(&self, log: &crate::LogStore) -> bool {
        log.purged().map(|id| id.index) <= self.live().applied.map(|id| id.index)
    }

    /// Applies the rest of `log` without a cluster. This includes entries not known to be committed, since they may
    /// have been acknowledged. Use this method only on copies of a member's files.
    ///
    /// # Errors
    /// Fails if the storage fails, or the log does not reach back to the state.
    pub fn replay(self, log: &crate::LogStore) -> io::Result<View> {
        self.view_after(&log.reader())
    }

    /// Returns the state as it would be after all entries of `log`, without changing this state machine.
    pub(crate) fn view_after(&self, log: &kv_wal::Reader) -> io::Result<View> {
        let mut copy = self.live().fork()?;
        for index in copy.applied.map_or(0, |id| id.index + 1)..log.range().end.saturating_sub(1) {
            let entry: Entry = decode(&log.read(index + 1).map_err(io::Error::other)?)?;
            if let EntryPayload::Normal(proposal) = entry.payload {
                copy.apply(&proposal.0, None, false)?;
            }
        }
        Ok(copy.state.view().clone())
    }

    /// Removes some compacted history, and returns whether more may remain.
    pub(crate) fn sweep(&self, max_versions: usize) -> io::Result<bool> {
        let mut live = self.live();
        let started = Instant::now();
        let before = live.state.swept();
        let more = live.state.sweep(max_versions)?;
        self.shared.statistics.sweep_steps.add(started.elapsed());
        self.shared.statistics.swept.fetch_add(live.state.swept() - before, Ordering::Relaxed);
        self.publish(&live);
        Ok(more)
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let live = self.live();
        let meta = Meta { last_log_id: live.applied, last_membership: live.membership.clone() };
        let mut view = live.state.view().clone();
        view.annotate([(MEMBERSHIP, encode(&live.membership)?)]);
        if let Some(applied) = live.applied {
            view.annotate([(APPLIED, encode(&applied)?)]);
        }
        Ok(Snapshot { meta, snapshot: Image::View(view) })
    }

    pub(crate) fn collect(&self, image: Image) -> io::Result<Collected> {
        let view = match image {
            Image::Collected(collected) => return Ok(collected),
            Image::View(view) => view,
        };
        let mut incoming = self.shared.store.begin()?;
        image::each_piece(&view, &mut |piece| incoming.add(image::pairs(piece)?))?;
        incoming.finish()
    }
}

fn load(store: &dyn Store) -> io::Result<Live> {
    let state = State::open(store.current()?)?;
    let read = |name: &str| state.view().meta(name);
    let applied = read(APPLIED)?.map(|bytes| decode(&bytes)).transpose()?;
    let membership = read(MEMBERSHIP)?.map(|bytes| decode(&bytes)).transpose()?.unwrap_or_default();
    Ok(Live { state, applied, membership })
}

impl Live {
    fn fork(&self) -> io::Result<Self> {
        let state = State::from_view(self.state.view().clone())?;
        Ok(Self { state, applied: self.applied, membership: self.membership.clone() })
    }

    /// Applies one entry, and returns its replies only if `awaited` is set. An operation that cannot be decoded is
    /// rejected, in the same way on every member.
    fn apply(&mut self, proposal: &Bytes, counted_in: Option<&Shared>, awaited: bool) -> io::Result<Replies> {
        let entry = LogEntry::decode(proposal.clone()).unwrap_or_else(|error| {
            tracing::error!(%error, "skipping an entry of the log that cannot be decoded");
            LogEntry::default()
        });
        let mut replies = Vec::new();
        for op in entry.ops() {
            let reply = match op {
                Ok(op) => self.state.apply(op, entry.time_ms)?,
                Err(kind) => {
                    tracing::warn!("skipping a request in the log that cannot be decoded");
                    LogEntry::error_reply(kind)
                }
            };
            let changes = self.state.take_changes();
            if let Some(shared) = counted_in {
                shared.statistics.count(&shared.counts, &reply, &changes);
            }
            if awaited {
                replies.push(reply);
            }
        }
        self.state.bump_revision(entry.bump_revision);
        Ok(Replies(replies))
    }

    fn bootstrap(&mut self) -> io::Result<()> {
        let voters: Vec<u64> = self.membership.voter_ids().collect();
        let members: Vec<Member> = self
            .membership
            .nodes()
            .map(|(id, peer)| Member {
                id: *id,
                name: peer.name.clone(),
                peer_ur_ls: peer.urls.clone(),
                client_ur_ls: Vec::new(),
                is_learner: !voters.contains(id),
            })
            .collect();
        self.state.bootstrap(members)
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Image;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        let live = self.live();
        Ok((live.applied, live.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        while let Some(next) = entries.next().await {
            batch.push(next?);
            // Take what is there; waiting for more would keep clients waiting.
            while batch.len() < 64
                && let Some(Some(next)) = futures_util::FutureExt::now_or_never(entries.next())
            {
                batch.push(next?);
            }
            let mut answers = Vec::new();
            let started = Instant::now();
            {
                let mut live = self.live();
                for (entry, responder) in batch.drain(..) {
                    let replies = match &entry.payload {
                        EntryPayload::Blank => Replies::default(),
                        EntryPayload::Normal(proposal) => {
                            live.apply(&proposal.0, Some(&self.shared), responder.is_some())?
                        }
                        EntryPayload::Membership(membership) => {
                            live.membership = Membership::new(Some(entry.log_id), membership.clone());
                            live.bootstrap()?;
                            Replies::default()
                        }
                    };
                    live.applied = Some(entry.log_id);
                    if let Some(responder) = responder {
                        answers.push((responder, replies));
                    }
                }
                self.publish(&live);
            }
            let took = started.elapsed();
            let expected = self.tuning().slow_apply;
            if took > expected {
                self.shared.statistics.slow_applies.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(?took, ?expected, "apply request took too long");
            }
            for (responder, replies) in answers {
                responder.send(replies);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &Meta, snapshot: Image) -> Result<(), io::Error> {
        let collected = self.collect(snapshot)?;
        let _one_at_a_time = self.storing();
        let mut live = self.live();
        self.shared.store.replace(collected)?;
        *live = load(&*self.shared.store)?;
        self.shared.stored.store(live.applied.map_or(0, |id| id.index + 1), Ordering::Release);
        self.publish(&live);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        if self.live().applied.is_none() {
            return Ok(None);
        }
        self.snapshot().map(Some)
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = Image;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.snapshot()
    }
}
