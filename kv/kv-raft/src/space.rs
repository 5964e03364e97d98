//! Handles nearly full disks. A member never stops because its disk is full. Instead, it behaves as follows:
//!
//! - Once `reclaim` can free no more space, the member admits no operation that adds data until there is clearly room
//!   again. It forwards its clients' writes to a leader that has room, because etcd's clients would not try another
//!   member.
//! - A follower accepts entries while its log can hold them. After that it is *stalled*, and falls behind.
//! - A leader transfers leadership if a quorum has room. If no quorum has room, all members refuse to add data, so that
//!   the remaining space is available for deletions.
//!
//! Members report their disk state to each other through a list of IDs that follows each append request and response.
//! Earlier releases ignore the list.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use kv_api::{ErrorKind, internal::Op};
use openraft::async_runtime::watch::WatchReceiver as _;
use prost::Message as _;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{Node, Pace, is_quorum, reclaim};

/// The minimum disk space that writes must leave free. The actual reserve also includes a fraction of the data size,
/// because deleting data needs room too.
pub(crate) const MIN_FREE: u64 = 4 << 20;
const DATA_SHARE: u64 = 16;
const MAX_DATA_SHARE: u64 = 256 << 20;
/// The additional free space that a full member needs before it accepts writes again.
const RESUME: u64 = 8 << 20;
/// The disk space that a write needs, as a multiple of its size: once in the log, and up to twice in the state's pages.
const COPIES: u64 = 3;
/// The write size that decides whether a disk counts as full. A member that rejects a write for lack of space marks
/// itself as full only if a write of this size would not fit either.
const LARGE_WRITE: u64 = 2 << 20;
/// The log space reserved for votes and purges. A leader reserves twice as much, for the entries of elections.
const LOG_MARGIN: u64 = 64 << 10;
/// The maximum size of the unstored changes that a follower keeps in memory while it cannot store its state.
const MAX_UNSTORED: u64 = 128 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The spare space above which the disk is polled less often. Each write still checks for space.
const PLENTY: u64 = 1 << 30;
const PLENTY_INTERVAL: Duration = Duration::from_secs(1);
/// The spare space above which an idle member polls the disk only every `IDLE_INTERVAL`. That is enough because, while
/// the member writes nothing, only other programs can fill the disk.
const IDLE_SPARE: u64 = 256 << 20;
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const RECLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// A member's knowledge of the space on its own disk and on the other members' disks.
pub(crate) struct Space {
    id: u64,
    full: AtomicBool,
    filled: Notify,
    stalled: AtomicBool,
    /// Bytes of operations that were admitted and are not answered yet.
    admitted: AtomicU64,
    others: Mutex<BTreeMap<u64, Report>>,
    pub(crate) reclaiming: tokio::sync::Mutex<()>,
}

#[derive(Default, Clone, Copy)]
struct Report {
    full: bool,
    /// The time since which appends to this follower have been failing.
    failing: Option<Instant>,
}

impl Space {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            full: false.into(),
            filled: Notify::new(),
            stalled: false.into(),
            admitted: 0.into(),
            others: Mutex::default(),
            reclaiming: tokio::sync::Mutex::default(),
        }
    }

    fn others(&self) -> MutexGuard<'_, BTreeMap<u64, Report>> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn full_members(&self) -> Vec<u64> {
        let own = self.full.load(Ordering::Relaxed).then_some(self.id);
        self.others().iter().filter(|(_, report)| report.full).map(|(id, _)| *id).chain(own).collect()
    }

    /// Encodes the IDs of the members whose disks are full, as the trailer of an append or its response. The trailer is
    /// empty while all disks have room.
    pub(crate) fn trailer(&self) -> Vec<u8> {
        self.full_members().into_iter().flat_map(u64::to_be_bytes).collect()
    }

    /// Records the trailer of a follower's response to an append. `None` means that it did not respond.
    pub(crate) fn follower_answered(&self, id: u64, trailer: Option<&[u8]>) {
        let mut others = self.others();
        let report = others.entry(id).or_default();
        match trailer {
            Some(trailer) => *report = Report { full: ids(trailer).any(|full| full == id), failing: None },
            None => report.failing = report.failing.or_else(|| Some(Instant::now())),
        }
    }

    /// Records the trailer that the leader sent.
    pub(crate) fn leader_reported(&self, trailer: &[u8]) {
        let others = ids(trailer).filter(|id| *id != self.id);
        *self.others() = others.map(|id| (id, Report { full: true, failing: None })).collect();
    }

    pub(crate) fn set_stalled(&self, stalled: bool) {
        if stalled {
            self.set_full(true);
        }
        self.stalled.store(stalled, Ordering::Relaxed);
    }

    pub(crate) fn set_full(&self, full: bool) {
        match (self.full.swap(full, Ordering::Relaxed), full) {
            (false, true) => {
                self.filled.notify_one();
                tracing::error!(
                    "the disk is nearly full: writes that add data are refused unless a quorum has room; free space on \
                     it, or delete keys, compact and defragment"
                );
            }
            (true, false) => tracing::info!("the disk has room again"),
            _ => {}
        }
    }
}

fn ids(trailer: &[u8]) -> impl Iterator<Item = u64> + '_ {
    trailer.as_chunks::<8>().0.iter().map(|id| u64::from_be_bytes(*id))
}

/// An operation's reservation of disk space, held until the operation completes.
pub(crate) struct Admitted<'s> {
    total: &'s AtomicU64,
    bytes: u64,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Node {
    /// Returns whether this member's disk is nearly full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.inner.space.full.load(Ordering::Relaxed)
    }

    /// Returns the members whose disks are nearly full, as far as this one knows.
    #[must_use]
    pub fn full_members(&self) -> Vec<u64> {
        let mut full = self.inner.space.full_members();
        full.retain(|id| *id == self.inner.id || self.replicates_to(*id));
        full
    }

    /// Returns whether this member rejects new data, because its own disk or too many other members' disks are full.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.is_disk_full()
            || self.inner.space.others().values().any(|report| report.full)
                && self.voters_with_room().is_none()
    }

    /// Returns whether this member falls behind because it cannot store the leader's entries.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.inner.space.stalled.load(Ordering::Relaxed) && self.is_disk_full() && !self.is_leader()
    }

    /// Lets this member accept writes again if its disk has any spare room. Normally a full member resumes only once it
    /// has an extra margin of free space.
    pub fn recheck_disk(&self) {
        if self.spare_bytes() > 0 {
            self.inner.space.set_full(false);
        }
    }

    /// Returns the responsive voters that have room, or `None` if full disks prevent a quorum.
    fn voters_with_room(&self) -> Option<Vec<u64>> {
        let voters: Vec<u64> =
            self.inner.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
        let full = self.inner.space.full_members();
        let others = self.inner.space.others();
        let is_away = |id: &u64| {
            others
                .get(id)
                .and_then(|report| report.failing)
                .is_some_and(|at| at.elapsed() > self.inner.options.election)
        };
        let good: Vec<u64> = voters.iter().copied().filter(|id| !full.contains(id) && !is_away(id)).collect();
        (is_quorum(good.len(), voters.len()) || !voters.iter().any(|id| full.contains(id))).then_some(good)
    }

    /// Returns the member that should take over leadership if this member's disk is full.
    pub(crate) fn successor_with_room(&self) -> Option<u64> {
        if !self.is_disk_full() || !self.is_leader() {
            return None;
        }
        let matched = self.status().matched;
        self.voters_with_room()?.into_iter().max_by_key(|id| matched.get(id).copied())
    }

    /// Returns whether the other members can commit data when this member has no room for it. They may need a
    /// leadership transfer first.
    pub(crate) fn others_have_room(&self) -> bool {
        let keeps_leading = self.is_leader() && !self.is_disk_full();
        !keeps_leading && self.voters_with_room().is_some()
    }

    /// Returns the free bytes beyond the reserve.
    pub(crate) fn spare_bytes(&self) -> u64 {
        if self.inner.log.is_short_of_room() {
            return 0;
        }
        let for_deletions = (self.live_bytes().unsigned_abs() / DATA_SHARE).min(MAX_DATA_SHARE);
        let kept_back = MIN_FREE + for_deletions + self.inner.machine.unstored_bytes() * (COPIES - 1);
        self.free_bytes().saturating_sub(kept_back)
    }

    fn log_can_hold(&self, bytes: u64) -> bool {
        let needed = bytes + self.inner.log_writes.queued.load(Ordering::Relaxed) + LOG_MARGIN;
        let room = self.inner.log.room();
        needed <= room || !self.inner.log.is_short_of_room() && needed - room <= self.free_bytes()
    }

    /// Returns whether this follower has room for `bytes` of entries.
    pub(crate) fn can_append(&self, bytes: usize) -> bool {
        let is_behind = self.is_disk_full() && self.inner.machine.unstored_bytes() > MAX_UNSTORED;
        let can = !is_behind && self.log_can_hold(bytes as u64);
        self.inner.space.set_stalled(!can);
        can
    }

    /// Admits an operation if it adds no data or the disks have room for it.
    pub(crate) async fn admit(&self, op: &Op) -> Result<Admitted<'_>, ErrorKind> {
        let size = op.encoded_len() as u64;
        let admitted = &self.inner.space.admitted;
        let deadline = Instant::now() + self.inner.options.request_timeout / 2;
        loop {
            let refuses = self.lacks_space();
            let spare = self.spare_bytes();
            let fits = !refuses && spare > (admitted.load(Ordering::Relaxed) + size) * COPIES;
            if refuses && self.is_leader() && !self.log_can_hold(size + LOG_MARGIN) {
                return Err(ErrorKind::NoSpace);
            }
            if fits || !self.view().would_grow(op) {
                admitted.fetch_add(size, Ordering::Relaxed);
                return Ok(Admitted { total: admitted, bytes: size });
            }
            if refuses || Instant::now() >= deadline {
                return Err(ErrorKind::NoSpace);
            }
            if spare > size * COPIES {
                // Other admitted writes have reserved the space. Wait until they are stored.
                sleep(Duration::from_millis(10)).await;
            } else if reclaim::for_write(self, size * COPIES).await <= size * COPIES {
                if self.spare_bytes() <= LARGE_WRITE * COPIES {
                    self.inner.space.set_full(true);
                }
                return Err(ErrorKind::NoSpace);
            }
        }
    }
}

/// Watches the disk for as long as the member runs.
pub(crate) async fn run(node: Node) {
    let mut next_reclaim = Instant::now();
    let mut next_handover = Instant::now();
    let mut pace = Pace::new(&node);
    let mut spare = 0;
    loop {
        let pause = if spare >= PLENTY { PLENTY_INTERVAL } else { POLL_INTERVAL };
        let limit = if spare >= IDLE_SPARE { IDLE_INTERVAL } else { pause };
        tokio::select! {
            () = pace.next_turn_within(pause, limit) => {}
            () = node.inner.space.filled.notified() => sleep(POLL_INTERVAL).await,
        }
        spare = node.spare_bytes();
        let is_due = if node.is_disk_full() { Instant::now() >= next_reclaim } else { spare == 0 };
        if spare >= RESUME {
            node.inner.space.set_full(false);
        } else if is_due {
            if reclaim::for_write(&node, RESUME).await == 0 {
                node.inner.space.set_full(true);
            }
            next_reclaim = Instant::now() + RECLAIM_INTERVAL;
        }
        if Instant::now() >= next_handover
            && let Some(successor) = node.successor_with_room()
        {
            tracing::warn!(to = format!("{successor:x}"), "the disk is nearly full, transferring leadership");
            if node.move_leader(successor).await.is_err() {
                next_handover = Instant::now() + node.inner.options.election * 5;
            }
        }
    }
}
