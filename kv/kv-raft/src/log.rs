//! Implements openraft's log storage on top of `kv-wal`.
//!
//! All writes go through an ordered queue to a single writer. The writer puts all pending writes into one frame, writes
//! and syncs it, and then runs the callbacks in order. An entry is readable from the cache as soon as it is queued, so
//! followers may persist it before this member does. Simulations behave the same way, with a writer that uses simulated
//! time ([`LogStore::open_simulated`]). Log entry `n` has number `n + 1` in the WAL, so that 0 can mean "no entry".

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kv_wal::{Reader, Record, Wal, WalError};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::{sync::oneshot, task::AbortHandle};

use crate::{
    TypeConfig,
    entry::{decode, encode},
    hung_disk::CurrentWrite,
    timing::Timing,
    types::{Entry, LogId, Vote},
};

const VOTE: u8 = 0;
const COMMITTED: u8 = 1;
const PURGED: u8 = 2;
/// The size limit for synced entries that stay in memory for followers and the state machine.
const CACHED_BYTES: usize = 1 << 20;
/// The maximum number of queued records in one frame.
const FRAME_RECORDS: usize = 4096;
/// How often a full disk is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How writes are done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A dedicated thread writes in batches.
    Thread,
    /// The caller writes and syncs immediately, without a queue. This mode is for single-member tests, and cannot
    /// reveal bugs that occur between queueing and syncing.
    Inline,
}

enum Done {
    Flushed(IOFlushed<TypeConfig>),
    Reply(oneshot::Sender<io::Result<()>>),
}

struct Job {
    records: Vec<Record>,
    done: Option<Done>,
}

enum Writer {
    Queue(mpsc::SyncSender<Job>),
    Simulated(tokio::sync::mpsc::UnboundedSender<Job>),
    Inline(Box<Mutex<Wal>>),
}

#[derive(Default)]
struct Cache {
    entries: BTreeMap<u64, (Entry, usize)>,
    bytes: usize,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The index after the last synced entry. Only entries before it may leave the cache.
    synced_index: u64,
    committed_changed: bool,
}

impl Cache {
    fn read(wal: &Wal) -> io::Result<Self> {
        let reader = wal.reader();
        let slot = |slot: u8| wal.slots().get(slot).cloned();
        let mut cache = Self {
            vote: slot(VOTE).map(|bytes| decode(&bytes)).transpose()?,
            committed: slot(COMMITTED).map(|bytes| decode(&bytes)).transpose()?,
            purged: slot(PURGED).map(|bytes| decode(&bytes)).transpose()?,
            ..Self::default()
        };
        let range = reader.range();
        cache.synced_index = range.end.saturating_sub(1);
        cache.last = if range.is_empty() {
            cache.purged
        } else {
            Some(decode::<Entry>(&reader.read(range.end - 1).map_err(failed)?)?.log_id)
        };
        Ok(cache)
    }

    /// Appends an entry to the cache, and returns the record to write.
    fn add(&mut self, entry: Entry) -> io::Result<Record> {
        let encoded = encode(&entry)?;
        let log_id = entry.log_id;
        let size = encoded.len() + 128;
        self.bytes += size;
        self.last = Some(log_id);
        self.entries.insert(log_id.index, (entry, size));
        Ok(Record::Entry(log_id.index + 1, encoded))
    }
}

/// Tracks the writer's completed and pending writes.
#[derive(Default)]
pub(crate) struct Writes {
    /// The time taken to write and sync each frame.
    pub(crate) timing: Timing,
    /// The total size of the entries written.
    pub(crate) bytes: AtomicU64,
    pub(crate) queued: AtomicU64,
    pub(crate) current: CurrentWrite,
}

fn entry_bytes(records: &[Record]) -> u64 {
    records
        .iter()
        .map(|record| if let Record::Entry(_, bytes) = record { bytes.len() as u64 } else { 0 })
        .sum()
}

struct Shared {
    writes: Arc<Writes>,
    cache: Mutex<Cache>,
    reader: Reader,
    writer: Writer,
}

/// The Raft log of one member. Clones refer to the same log.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

impl LogStore {
    /// Takes over an opened WAL.
    ///
    /// # Errors
    /// Fails if the WAL's contents cannot be decoded.
    pub fn open(wal: Wal, mode: Mode) -> io::Result<Self> {
        let cache = Cache::read(&wal)?;
        let reader = wal.reader();
        match mode {
            Mode::Inline => Ok(Self::new(cache, reader, Writer::Inline(Box::new(Mutex::new(wal))))),
            Mode::Thread => {
                let (sender, jobs) = mpsc::sync_channel(FRAME_RECORDS);
                let log = Self::new(cache, reader, Writer::Queue(sender));
                let shared = Arc::downgrade(&log.shared);
                thread::Builder::new().name("wal".into()).spawn(move || write_all(wal, &jobs, &shared))?;
                Ok(log)
            }
        }
    }

    /// Takes over an opened WAL and simulates the writer thread with a task. `takes` returns how long writing each
    /// frame takes. Aborting the task simulates a power loss, which discards queued writes.
    ///
    /// # Errors
    /// Fails if the WAL's contents cannot be decoded.
    pub fn open_simulated(
        mut wal: Wal,
        takes: impl Fn() -> Duration + Send + 'static,
    ) -> io::Result<(Self, AbortHandle)> {
        let (sender, mut jobs) = tokio::sync::mpsc::unbounded_channel();
        let log = Self::new(Cache::read(&wal)?, wal.reader(), Writer::Simulated(sender));
        let shared = Arc::downgrade(&log.shared);
        let writer = tokio::spawn(async move {
            while let Some(first) = jobs.recv().await {
                let frame = Frame::begin(first, || jobs.try_recv().ok(), &shared);
                tokio::time::sleep(takes()).await;
                frame.write(&mut wal, &shared, false);
            }
        });
        Ok((log, writer.abort_handle()))
    }

    fn new(cache: Cache, reader: Reader, writer: Writer) -> Self {
        Self { shared: Arc::new(Shared { writes: Arc::default(), cache: Mutex::new(cache), reader, writer }) }
    }

    /// Returns whether nothing was ever written: no entry, no vote.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let cache = self.cache();
        cache.last.is_none() && cache.vote.is_none()
    }

    /// Returns a reader of the entries on disk.
    pub(crate) fn reader(&self) -> Reader {
        self.shared.reader.clone()
    }

    pub(crate) fn writes(&self) -> Arc<Writes> {
        self.shared.writes.clone()
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.shared.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn submit(&self, job: Job) -> io::Result<()> {
        self.shared.writes.queued.fetch_add(entry_bytes(&job.records), Ordering::Relaxed);
        match &self.shared.writer {
            Writer::Queue(queue) => queue.send(job).map_err(|_| io::ErrorKind::BrokenPipe.into()),
            Writer::Simulated(queue) => queue.send(job).map_err(|_| io::ErrorKind::BrokenPipe.into()),
            Writer::Inline(wal) => {
                let mut wal = wal.lock().unwrap_or_else(PoisonError::into_inner);
                let result = wal.write(&job.records);
                settle(&self.shared, &job.records, &result);
                complete(job.done, &result);
                Ok(())
            }
        }
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.cache().purged
    }

    pub(crate) fn voted(&self) -> Option<Vote> {
        self.cache().vote
    }

    /// Appends entries and stores the vote under which they were written, in one atomic write. Waits until the write is
    /// durable.
    pub(crate) async fn add_elected(
        &self,
        vote: Vote,
        entries: impl IntoIterator<Item = Entry>,
    ) -> io::Result<()> {
        let mut records = vec![Record::Slot(VOTE, encode(&vote)?)];
        {
            let mut cache = self.cache();
            cache.vote = Some(vote);
            for entry in entries {
                records.push(cache.add(entry)?);
            }
        }
        self.submit_and_wait(records).await
    }

    async fn submit_and_wait(&self, records: Vec<Record>) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Job { records, done: Some(Done::Reply(sender)) })?;
        receiver.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
    }
}

/// Runs the writer thread, which combines all queued writes into one frame.
fn write_all(mut wal: Wal, jobs: &mpsc::Receiver<Job>, shared: &Weak<Shared>) {
    let reader = wal.reader();
    loop {
        let next = match reader.is_short_of_room() {
            true => jobs.recv_timeout(RETRY_DELAY),
            false => jobs.recv().map_err(Into::into),
        };
        match next {
            Ok(first) => Frame::begin(first, || jobs.try_recv().ok(), shared).write(&mut wal, shared, true),
            // A disk that fails is reported by the next write.
            Err(mpsc::RecvTimeoutError::Timeout) => drop(wal.reserve()),
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Records that are written and synced together, and the callers that wait for them.
struct Frame {
    records: Vec<Record>,
    done: Vec<Option<Done>>,
}

impl Frame {
    fn begin(first: Job, mut next: impl FnMut() -> Option<Job>, shared: &Weak<Shared>) -> Self {
        if let Some(shared) = shared.upgrade() {
            shared.writes.current.begin();
        }
        let mut records = first.records;
        let mut done = vec![first.done];
        while records.len() < FRAME_RECORDS
            && let Some(next) = next()
        {
            records.extend(next.records);
            done.push(next.done);
        }
        Self { records, done }
    }

    fn write(self, wal: &mut Wal, shared: &Weak<Shared>, waits_for_room: bool) {
        let started = Instant::now();
        let mut result = wal.write(&self.records);
        // Entries are admitted only while they fit, but another program may take the room in between.
        while waits_for_room && is_full(&result) && !wal.is_poisoned() && shared.strong_count() > 0 {
            thread::sleep(RETRY_DELAY);
            result = wal.write(&self.records);
        }
        if let Err(error) = &result {
            tracing::error!(error = chain(error), "could not write the log");
        }
        if let Some(shared) = shared.upgrade() {
            shared.writes.current.end();
            shared.writes.timing.add(started.elapsed());
            settle(&shared, &self.records, &result);
        }
        for done in self.done {
            complete(done, &result);
        }
    }
}

fn is_full(result: &Result<(), WalError>) -> bool {
    matches!(result, Err(WalError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull)
}

fn chain(error: &WalError) -> String {
    use std::error::Error as _;
    error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {source}"))
}

/// Marks written entries as synced, so that they may leave the cache.
fn settle(shared: &Shared, records: &[Record], result: &Result<(), WalError>) {
    let bytes = entry_bytes(records);
    shared.writes.queued.fetch_sub(bytes, Ordering::Relaxed);
    if result.is_err() {
        return;
    }
    shared.writes.bytes.fetch_add(bytes, Ordering::Relaxed);
    let mut cache = shared.cache.lock().unwrap_or_else(PoisonError::into_inner);
    for record in records {
        match record {
            Record::Entry(number, _) => cache.synced_index = *number,
            Record::TruncateAfter(number) => cache.synced_index = cache.synced_index.min(*number),
            Record::Purge(_) | Record::Slot(..) => {}
        }
    }
    while cache.bytes > CACHED_BYTES
        && cache.entries.first_key_value().is_some_and(|(index, _)| *index < cache.synced_index)
    {
        if let Some((_, (_, size))) = cache.entries.pop_first() {
            cache.bytes -= size;
        }
    }
}

fn complete(done: Option<Done>, result: &Result<(), WalError>) {
    let result = match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::other(error.to_string())),
    };
    match done {
        Some(Done::Flushed(callback)) => callback.io_completed(result),
        Some(Done::Reply(reply)) => drop(reply.send(result)),
        None => {}
    }
}

fn failed(error: WalError) -> io::Error {
    io::Error::other(error)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let stored = self.shared.reader.range();
        let (first, next) = {
            let cache = self.cache();
            let oldest = if stored.is_empty() { u64::MAX } else { stored.start.saturating_sub(1) };
            let oldest = oldest.min(cache.entries.keys().next().copied().unwrap_or(u64::MAX));
            let purged = cache.purged.map_or(0, |id| id.index + 1);
            (purged.max(oldest), cache.last.map_or(0, |id| id.index + 1))
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        (start.max(first)..end.min(next)).map(|index| self.entry(index)).collect()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.cache().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let next = self.cache().last.map_or(0, |id| id.index + 1);
        for index in start..end.min(next) {
            let entry = self.entry(index)?;
            if let openraft::EntryPayload::Normal(proposal) = &entry.payload {
                bytes += proposal.0.len();
            }
            entries.push(entry);
            if bytes > 1 << 20 {
                break;
            }
        }
        Ok(entries)
    }
}

impl LogStore {
    pub(crate) fn entry(&self, index: u64) -> io::Result<Entry> {
        if let Some((entry, _)) = self.cache().entries.get(&index) {
            return Ok(entry.clone());
        }
        decode(&self.shared.reader.read(index + 1).map_err(failed)?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cache = self.cache();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.cache().vote = Some(*vote);
        self.submit_and_wait(vec![Record::Slot(VOTE, encode(vote)?)]).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // The commit index is not written until the next append. After a crash, `Node::serializable` waits to learn the
        // index from the leader.
        let mut cache = self.cache();
        cache.committed = committed;
        cache.committed_changed = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.cache().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        {
            let mut cache = self.cache();
            for entry in entries {
                records.push(cache.add(entry)?);
            }
            if std::mem::take(&mut cache.committed_changed)
                && let Some(committed) = cache.committed
            {
                records.push(Record::Slot(COMMITTED, encode(&committed)?));
            }
        }
        self.submit(Job { records, done: Some(Done::Flushed(callback)) })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let next = last.map_or(0, |id| id.index + 1);
        {
            let mut cache = self.cache();
            // There is nothing to truncate. Continuing could move `cache.last` past the real end of the log.
            if cache.last.is_none_or(|end| end.index < next) {
                return Ok(());
            }
            for (_, (_, size)) in cache.entries.split_off(&next) {
                cache.bytes -= size;
            }
            cache.last = last.or(cache.purged);
        }
        self.submit_and_wait(vec![Record::TruncateAfter(next)]).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        {
            let mut cache = self.cache();
            cache.purged = Some(upto);
            cache.last = cache.last.max(Some(upto));
            let kept = cache.entries.split_off(&(upto.index + 1));
            for (_, size) in std::mem::replace(&mut cache.entries, kept).into_values() {
                cache.bytes -= size;
            }
        }
        let purged: Bytes = encode(&upto)?;
        self.submit_and_wait(vec![Record::Slot(PURGED, purged), Record::Purge(upto.index + 1)]).await
    }
}
