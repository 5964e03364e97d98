//! Delivers events to watches. One task reads each change once and sends it to the matching watches.
//!
//! A watch is *synced* when it has received every revision that the hub has dispatched, and it then gets new changes as
//! they arrive. A watch is *behind* if it starts in the past or its stream did not accept a response in time. It then
//! catches up from history in batches. A slow client therefore uses no extra memory and delays no other client. Each
//! watch tracks its own next revision, so no event is lost or sent twice.
//!
//! The hub may share a worker thread with the heartbeats, so each iteration of its loop must be short. Watches
//! therefore also fall behind when too many events are due at once, and then catch up over several iterations.

mod listed;
mod response;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    KeyRange,
    etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse, watch_create_request::FilterType},
    mvccpb::event::EventType,
};
use kv_core::{Change, Space, View};
use kv_raft::Node;
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    time::{Instant, interval, sleep_until},
};
use tonic::Status;

use crate::metrics::{Metrics, Watching};
use listed::Listed;
use response::{events, fragments};

/// The number of changes that are read from history at a time.
const PIECE: usize = 1000;
/// The maximum bytes read from history at a time, unless a single revision is larger.
const PIECE_BYTES: usize = 8 << 20;
/// The threshold that decides how a watch catches up when it is far behind. If the watched keys have at most this many
/// versions, their changes are looked up in the key index. Otherwise the watch scans history.
const FEW_VERSIONS: usize = 256;
/// The maximum number of events that all synced watches together receive from one batch of changes.
const MAX_EVENTS: usize = 50_000;
/// How long one iteration of the hub may spend sending history to lagging watches. The limit applies only once at least
/// one of those watches has made progress.
const FEED_TURN: Duration = Duration::from_millis(5);
/// The pause after a round in which a lagging watch made progress.
const FEED_PAUSE: Duration = Duration::from_millis(1);
const BLOCKED_PAUSE: Duration = Duration::from_millis(20);

pub(crate) type Out = mpsc::Sender<Result<WatchResponse, Status>>;
/// A reserved slot for one response, so that even a stream with a full queue gets a response to its request.
pub(crate) type ResponsePermit = mpsc::OwnedPermit<Result<WatchResponse, Status>>;

/// A request from a watch stream to the hub.
pub(crate) enum HubRequest {
    Create { stream: u64, request: WatchCreateRequest, room: ResponsePermit },
    Cancel { stream: u64, watch_id: i64, room: ResponsePermit },
    Progress { stream: u64, room: ResponsePermit },
    Close { stream: u64 },
}

/// A handle for sending requests to the hub.
#[derive(Clone)]
pub(crate) struct HubHandle {
    pub(crate) requests: mpsc::Sender<HubRequest>,
}

struct Watch {
    stream: u64,
    watch_id: i64,
    keys: KeyRange,
    puts: bool,
    deletes: bool,
    prev_kv: bool,
    progress: bool,
    /// The maximum size of a response fragment, if the client enabled fragmentation.
    fragment: Option<usize>,
    /// The first revision that has not been sent to this watch yet.
    next: i64,
    out: Out,
    notified_at: Instant,
}

impl Watch {
    /// Queues all fragments of a response, or none of them.
    fn notify(&self, response: WatchResponse) -> Result<(), TrySendError<()>> {
        let pieces = match self.fragment {
            Some(max_bytes) => fragments(response, max_bytes),
            None => vec![response],
        };
        if pieces.len() == 1 || pieces.len() > self.out.max_capacity() {
            let whole = pieces.into_iter().reduce(|mut whole, piece| {
                whole.events.extend(piece.events);
                WatchResponse { events: whole.events, ..piece }
            });
            return match whole {
                Some(whole) => self.out.try_send(Ok(whole)).map_err(|error| match error {
                    TrySendError::Full(_) => TrySendError::Full(()),
                    TrySendError::Closed(_) => TrySendError::Closed(()),
                }),
                None => Ok(()),
            };
        }
        for (room, piece) in self.out.try_reserve_many(pieces.len())?.zip(pieces) {
            room.send(Ok(piece));
        }
        Ok(())
    }

    fn wants(&self, change: &Change) -> bool {
        let kind = match change.event.r#type() {
            EventType::Put => self.puts,
            EventType::Delete => self.deletes,
        };
        kind && change.space == Space::V3
            && change.revision() >= self.next
            && self.keys.contains(change.key())
    }
}

#[derive(Default)]
struct Hub {
    watches: HashMap<u64, Watch>,
    next_watch: u64,
    by_id: BTreeMap<(u64, i64), u64>,
    /// The next watch ID of each stream. IDs are never reused, because a late response for an old watch could then be
    /// attributed to a new watch.
    next_ids: HashMap<u64, i64>,
    /// The watches that are not behind, indexed by their keys.
    listed: Listed,
    behind: BTreeSet<u64>,
    /// The first revision that the hub has not dispatched yet.
    next: i64,
    cluster_id: u64,
    member_id: u64,
    raft_term: u64,
    /// How often a quiet watch gets the progress notification it requested.
    progress_every: Duration,
    /// The size above which responses are split, for watches that enabled fragmentation.
    max_bytes: usize,
    sent: u64,
    /// The time spent reading history for new watches since the request queue was last empty. Once it reaches
    /// `FEED_TURN`, further new watches wait for the hub's next iteration.
    resuming: Duration,
    /// Whether the last read of history for a lagging watch failed. A lasting failure is logged only once.
    history_read_failed: bool,
}

/// Runs the hub until the member stops.
pub(crate) async fn run(
    node: Node,
    cluster_id: u64,
    progress_every: Duration,
    max_bytes: usize,
    metrics: Arc<Metrics>,
    mut requests: mpsc::Receiver<HubRequest>,
) {
    let mut applied = node.applied();
    let mut feed_at = Instant::now();
    let next = node.revision() + 1;
    let mut hub = Hub { next, cluster_id, member_id: node.id(), progress_every, max_bytes, ..Hub::default() };
    let mut progress = interval((progress_every / 4).min(Duration::from_secs(1)));
    progress.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // Nothing has happened since a tick that found nothing to do.
    let mut is_idle = false;
    loop {
        let next = tokio::select! {
            changed = applied.changed() => changed.map_or(Next::End, |()| Next::Applied),
            message = requests.recv() => message.map_or(Next::End, Next::Request),
            () = sleep_until(feed_at), if !hub.behind.is_empty() => Next::Tick,
            _ = progress.tick(), if !is_idle && !hub.watches.is_empty() => Next::Progress,
        };
        hub.raft_term = node.term();
        is_idle = false;
        match next {
            // No client watches: a view would be made for nothing.
            Next::Applied if hub.watches.is_empty() => hub.next = hub.next.max(node.revision() + 1),
            Next::Applied => hub.advance(&node.view()),
            Next::Request(message) => hub.take(message, &node.view()),
            Next::Tick => {
                let pause = if hub.feed_behind(&node.view()) { FEED_PAUSE } else { BLOCKED_PAUSE };
                feed_at = Instant::now() + pause;
            }
            Next::Progress => {
                hub.notify_progress();
                let pending = hub.pending();
                metrics.watching.pending.store(pending, Ordering::Relaxed);
                is_idle = pending == 0 && !hub.watches.values().any(|watch| watch.progress);
            }
            Next::End => return,
        }
        if requests.is_empty() {
            hub.resuming = Duration::ZERO;
        }
        hub.update_metrics(&metrics.watching);
    }
}

/// The changes in the revisions `first..next`.
struct Piece {
    first: i64,
    changes: Vec<Change>,
    next: i64,
}

/// The next event that the hub handles.
enum Next {
    Applied,
    Request(HubRequest),
    Tick,
    Progress,
    End,
}

impl Hub {
    fn header(&self, revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term: self.raft_term,
        })
    }

    /// Delivers all changes up to the view's revision.
    fn advance(&mut self, view: &View) {
        if self.watches.is_empty() {
            self.next = self.next.max(view.revision() + 1);
            return;
        }
        while self.next <= view.revision() {
            if self.next < view.compacted() {
                // Revisions were compacted before the hub delivered them. Mark all watches as lagging, so that each is
                // checked separately for what it missed.
                for id in self.watches.keys().copied().collect::<Vec<_>>() {
                    if !self.behind.contains(&id) {
                        self.fall_behind(id);
                    }
                }
                self.next = view.revision() + 1;
                return;
            }
            let Ok((changes, next)) = view.changes_within(self.next, PIECE, PIECE_BYTES) else {
                tracing::error!("could not read history for watches");
                return;
            };
            self.hand_out(&changes, next, view);
            self.next = next;
        }
    }

    fn hand_out(&mut self, changes: &[Change], next: i64, view: &View) {
        let mut reported: BTreeMap<u64, Vec<&Change>> = BTreeMap::new();
        let mut due = 0;
        let mut postponed = Vec::new();
        for change in changes {
            for id in self.listed.concerned(change.key()) {
                if self.watches.get(id).is_some_and(|watch| watch.wants(change)) {
                    due += 1;
                    match due > MAX_EVENTS {
                        true => postponed.push(*id),
                        false => reported.entry(*id).or_default().push(change),
                    }
                }
            }
            for id in postponed.drain(..) {
                reported.remove(&id);
                self.fall_behind(id);
            }
        }
        let header = self.header(next - 1);
        let mut before = HashMap::new();
        for (id, changes) in reported {
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            let events = events(&changes, watch.prev_kv, view, &mut before);
            let response = WatchResponse { header, watch_id: watch.watch_id, events, ..Default::default() };
            match watch.notify(response) {
                Ok(()) => {
                    watch.next = next;
                    watch.notified_at = Instant::now();
                    self.sent += changes.len() as u64;
                }
                Err(TrySendError::Full(())) => self.fall_behind(id),
                Err(TrySendError::Closed(())) => self.remove(id),
            }
        }
    }

    /// Marks a synced watch as behind. It continues from history at the first revision that the hub has not delivered.
    fn fall_behind(&mut self, id: u64) {
        self.unlist(id);
        self.behind.insert(id);
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.next = watch.next.max(self.next);
        }
    }

    fn take(&mut self, message: HubRequest, view: &View) {
        match message {
            HubRequest::Create { stream, request, room } => self.create(stream, request, room, view),
            HubRequest::Cancel { stream, watch_id, room } => {
                let Some(id) = self.by_id.get(&(stream, watch_id)).copied() else { return };
                let header = self.header(self.next - 1);
                room.send(Ok(WatchResponse { header, watch_id, canceled: true, ..Default::default() }));
                self.remove(id);
            }
            HubRequest::Progress { stream, room } => {
                self.advance(view);
                let synced = self.by_id.range((stream, i64::MIN)..=(stream, i64::MAX));
                // A client resumes after the reported revision, which must not be before the start of its watch.
                let has_begun = |id: &u64| self.watches.get(id).is_none_or(|watch| watch.next <= self.next);
                if synced.into_iter().all(|(_, id)| !self.behind.contains(id) && has_begun(id)) {
                    let header = self.header(self.next - 1);
                    room.send(Ok(WatchResponse { header, watch_id: -1, ..Default::default() }));
                }
            }
            HubRequest::Close { stream } => {
                self.next_ids.remove(&stream);
                let all = self.by_id.range((stream, i64::MIN)..=(stream, i64::MAX));
                for id in all.map(|(_, id)| *id).collect::<Vec<_>>() {
                    self.remove(id);
                }
            }
        }
    }

    fn create(&mut self, stream: u64, request: WatchCreateRequest, room: ResponsePermit, view: &View) {
        self.advance(view);
        let header = self.header(view.revision());
        let refuse = |room: ResponsePermit, cancel_reason: &str| {
            room.send(Ok(WatchResponse {
                header,
                watch_id: -1,
                created: true,
                canceled: true,
                cancel_reason: cancel_reason.to_owned(),
                ..Default::default()
            }));
        };
        let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key };
        let keys = KeyRange::new(&key, &request.range_end);
        if let KeyRange::Half(start, end) = &keys
            && start >= end
        {
            return refuse(room, "mvcc: watcher range is empty");
        }
        let watch_id = if request.watch_id != 0 {
            if self.by_id.contains_key(&(stream, request.watch_id)) {
                return refuse(room, "mvcc: duplicate watch ID provided on the WatchStream");
            }
            request.watch_id
        } else {
            self.new_id(stream)
        };
        let filtered = |kind: FilterType| request.filters.contains(&(kind as i32));
        let start = request.start_revision;
        let next = if start == 0 { view.revision() + 1 } else { start };
        let out = room.send(Ok(WatchResponse { header, watch_id, created: true, ..Default::default() }));
        let watch = Watch {
            stream,
            watch_id,
            keys,
            puts: !filtered(FilterType::Noput),
            deletes: !filtered(FilterType::Nodelete),
            prev_kv: request.prev_kv,
            progress: request.progress_notify,
            fragment: request.fragment.then_some(self.max_bytes),
            next,
            out,
            notified_at: Instant::now(),
        };
        self.next_watch += 1;
        let id = self.next_watch;
        self.by_id.insert((stream, watch_id), id);
        self.watches.insert(id, watch);
        if next < self.next {
            self.behind.insert(id);
            // When many watches resume at once, those beyond the time budget wait for the next turn and share its
            // reads.
            if self.resuming < FEED_TURN {
                let started = Instant::now();
                self.feed(id, view, &mut None);
                self.resuming += started.elapsed();
            }
        } else {
            self.list(id);
        }
    }

    fn new_id(&mut self, stream: u64) -> i64 {
        let next = self.next_ids.entry(stream).or_insert(0);
        while self.by_id.contains_key(&(stream, *next)) {
            *next += 1;
        }
        *next += 1;
        *next - 1
    }

    fn list(&mut self, id: u64) {
        if let Some(watch) = self.watches.get(&id) {
            self.listed.add(id, &watch.keys);
        }
    }

    fn unlist(&mut self, id: u64) {
        if let Some(watch) = self.watches.get(&id) {
            self.listed.remove(id, &watch.keys);
        }
    }

    fn remove(&mut self, id: u64) {
        self.unlist(id);
        self.behind.remove(&id);
        if let Some(watch) = self.watches.remove(&id) {
            self.by_id.remove(&(watch.stream, watch.watch_id));
        }
    }

    /// Delivers history to lagging watches, furthest behind first. Returns whether any watch made progress.
    fn feed_behind(&mut self, view: &View) -> bool {
        self.advance(view);
        let position = |id: &u64| {
            let watch = self.watches.get(id).filter(|watch| watch.out.capacity() > 0)?;
            Some((watch.next, *id))
        };
        let mut order: Vec<(i64, u64)> = self.behind.iter().filter_map(position).collect();
        order.sort_unstable();
        let end = Instant::now() + FEED_TURN;
        let mut piece = None;
        let mut has_moved = false;
        for (before, id) in order {
            self.feed(id, view, &mut piece);
            has_moved |= self.watches.get(&id).is_none_or(|watch| watch.next > before);
            if has_moved && Instant::now() >= end {
                break;
            }
        }
        has_moved
    }

    /// Sends a lagging watch its next batch of history. `last` caches the batch most recently read from this view.
    fn feed(&mut self, id: u64, view: &View, last: &mut Option<Piece>) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        if watch.out.capacity() == 0 {
            return;
        }
        if watch.next < view.compacted() {
            let compact_revision = view.compacted();
            let watch_id = watch.watch_id;
            let out = watch.out.clone();
            let header = self.header(0);
            let gone =
                WatchResponse { header, watch_id, canceled: true, compact_revision, ..Default::default() };
            let _ = out.try_send(Ok(gone));
            return self.remove(id);
        }
        // A client resumes after its last event, which for quiet keys may be long ago.
        let is_far_behind = self.next - watch.next > PIECE as i64;
        // After an error, the general read below is tried, and logs its own failure.
        let own = if is_far_behind {
            view.changes_of(&watch.keys, watch.next, FEW_VERSIONS, PIECE_BYTES).ok().flatten()
        } else {
            None
        };
        let own = own.map(|changes| Piece { first: watch.next, changes, next: view.revision() + 1 });
        // Otherwise read a piece of the history of all keys. The watches that resume within that piece share it, and
        // all continue from its end.
        if own.is_none() && last.as_ref().is_none_or(|piece| !(piece.first..piece.next).contains(&watch.next))
        {
            let read = view.changes_within(watch.next, PIECE, PIECE_BYTES);
            if let Err(error) = &read
                && !self.history_read_failed
            {
                tracing::error!(%error, revision = watch.next, "could not read history for a lagging watch");
            }
            self.history_read_failed = read.is_err();
            *last = read.ok().map(|(changes, next)| Piece { first: watch.next, changes, next });
        }
        let Some(piece) = own.as_ref().or(last.as_ref()) else { return };
        let next = piece.next;
        let concerned: Vec<&Change> = piece.changes.iter().filter(|change| watch.wants(change)).collect();
        let header = Some(ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: view.revision(),
            raft_term: self.raft_term,
        });
        if !concerned.is_empty() {
            let events = events(&concerned, watch.prev_kv, view, &mut HashMap::new());
            let response = WatchResponse { header, watch_id: watch.watch_id, events, ..Default::default() };
            if watch.notify(response).is_err() {
                return;
            }
            watch.notified_at = Instant::now();
            self.sent += concerned.len() as u64;
        }
        watch.next = next;
        if next >= self.next {
            self.behind.remove(&id);
            self.list(id);
        }
    }

    fn update_metrics(&mut self, watching: &Watching) {
        let store = |gauge: &AtomicU64, value: usize| gauge.store(value as u64, Ordering::Relaxed);
        store(&watching.watches, self.watches.len());
        store(&watching.behind, self.behind.len());
        if self.watches.is_empty() {
            store(&watching.pending, 0);
        }
        watching.events.fetch_add(std::mem::take(&mut self.sent), Ordering::Relaxed);
    }

    /// Returns the number of responses that are queued for clients.
    fn pending(&self) -> u64 {
        let waiting =
            |watch: &Watch| (watch.stream, (watch.out.max_capacity() - watch.out.capacity()) as u64);
        self.watches.values().map(waiting).collect::<HashMap<_, _>>().values().sum()
    }

    fn notify_progress(&mut self) {
        let header = self.header(self.next - 1);
        for (id, watch) in &mut self.watches {
            // Skip a watch that starts at a future revision, because its client would resume from the reported
            // revision, which is too early.
            if watch.progress
                && watch.next <= self.next
                && !self.behind.contains(id)
                && watch.notified_at.elapsed() >= self.progress_every
            {
                watch.notified_at = Instant::now();
                let watch_id = watch.watch_id;
                let _ = watch.out.try_send(Ok(WatchResponse { header, watch_id, ..Default::default() }));
            }
        }
    }
}
