//! Batches the operations of many clients into one log entry.
//!
//! Operations queue up while entries are in flight, and the next entry takes them all, so a busier cluster writes
//! larger entries. A lone client's operation never waits: the client's own task submits it, and the task that applies
//! it wakes the client. With many clients, an entry first collects the requests that have arrived, because each entry
//! costs every member a sync. A follower forwards its entries to the leader, which merges them with its own.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    internal::{Batch, BatchReply, Op, Reply, op},
};
use kv_core::LogEntry;
use openraft::{errors::ClientWriteError, raft::ClientWriteResult};
use prost::Message as _;
use tokio::{
    sync::{Notify, oneshot},
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{Kind, Node, Proposal, TypeConfig, node::RETRIES, types::Callback};

/// The maximum number of entries in flight: one is written while the next collects operations.
const IN_FLIGHT: usize = 2;
/// The maximum number of yields before an entry is sent, while other tasks keep adding operations.
const MAX_YIELDS: usize = 4;
const MAX_OPS: usize = 1024;
const MAX_BYTES: usize = 1 << 20;
/// The maximum number of queued operations. Further operations are rejected.
const MAX_WAITING: usize = 16 << 10;
/// The maximum size of the replies to a forwarded entry. It is below the size limit of a message between members.
const MAX_REPLY_BYTES: usize = 250 << 20;
/// How often timeouts are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A queued operation and the caller that awaits its reply.
struct Waiting {
    op: Op,
    reply: oneshot::Sender<Result<Reply, ErrorKind>>,
    since: Instant,
}

/// An entry in flight and the callers that await its replies.
struct InFlight {
    number: u64,
    since: Instant,
    replies: Vec<oneshot::Sender<Result<Reply, ErrorKind>>>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    in_flight: Vec<InFlight>,
    /// The entries that this member could not append because it is no longer the leader. They are forwarded to the new
    /// leader.
    refused: Vec<(u64, Batch)>,
    next: u64,
    /// Whether the last entry had several operations.
    is_busy: bool,
    /// Whether `run` has no timer set, and must be woken to track an entry's timeout.
    is_asleep: bool,
    closed: bool,
}

/// The queue that combines operations into log entries.
#[derive(Default)]
pub(crate) struct Batcher {
    queue: Mutex<Queue>,
    more: Notify,
}

impl Batcher {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers an entry's replies, which allows the next queued operations to be sent.
    fn complete(&self, number: u64, answers: Result<Vec<Reply>, ErrorKind>) {
        let mut queue = self.lock();
        let at = queue.in_flight.iter().position(|in_flight| in_flight.number == number);
        let completed = at.map(|at| queue.in_flight.swap_remove(at));
        let more = !queue.waiting.is_empty();
        drop(queue);
        if more {
            self.more.notify_one();
        }
        match (completed, answers) {
            (Some(completed), Ok(answers)) => {
                for (reply, answer) in completed.replies.into_iter().zip(answers) {
                    let _ = reply.send(Ok(answer));
                }
            }
            (Some(completed), Err(kind)) => give_up(completed.replies, kind),
            // The entry was abandoned earlier, so no caller is waiting.
            (None, _) => {}
        }
    }

    fn refuse(&self, number: u64, batch: Batch) {
        self.lock().refused.push((number, batch));
        self.more.notify_one();
    }

    /// Waits for work. While entries are in flight, it also returns periodically so that timeouts can be checked.
    async fn wait(&self) {
        let last_entry = self.lock().next;
        if tokio::time::timeout(POLL_INTERVAL, self.more.notified()).await.is_ok() {
            return;
        }
        {
            let mut queue = self.lock();
            if queue.next != last_entry || !queue.in_flight.is_empty() || !queue.waiting.is_empty() {
                return;
            }
            queue.is_asleep = true;
        }
        self.more.notified().await;
        self.lock().is_asleep = false;
    }

    /// Yields to other tasks so that requests that have already arrived can join the next entry. Does not wait for new
    /// requests to arrive.
    async fn gather(&self) {
        let mut seen = 0;
        for _ in 0..MAX_YIELDS {
            let waiting = self.lock().waiting.len();
            if waiting == seen {
                return;
            }
            seen = waiting;
            tokio::task::yield_now().await;
        }
    }

    /// Fails the operations that have timed out. They may still be applied.
    fn give_up_after(&self, limit: Duration) {
        let mut late = Vec::new();
        let mut queue = self.lock();
        for in_flight in queue.in_flight.extract_if(.., |in_flight| in_flight.since.elapsed() >= limit) {
            late.extend(in_flight.replies);
        }
        while queue.waiting.front().is_some_and(|waiting| waiting.since.elapsed() >= limit) {
            late.extend(queue.waiting.pop_front().map(|waiting| waiting.reply));
        }
        drop(queue);
        give_up(late, ErrorKind::Timeout);
    }

    /// Fails all pending and future operations.
    fn close(&self) {
        let mut queue = self.lock();
        queue.closed = true;
        let waiting = std::mem::take(&mut queue.waiting);
        let in_flight = std::mem::take(&mut queue.in_flight);
        queue.refused.clear();
        drop(queue);
        let in_flight = in_flight.into_iter().flat_map(|in_flight| in_flight.replies);
        give_up(waiting.into_iter().map(|waiting| waiting.reply).chain(in_flight), ErrorKind::Stopped);
    }
}

fn give_up(waiting: impl IntoIterator<Item = oneshot::Sender<Result<Reply, ErrorKind>>>, kind: ErrorKind) {
    for reply in waiting {
        let _ = reply.send(Err(kind));
    }
}

impl Queue {
    fn check_room(&self, ops: usize) -> Result<(), ErrorKind> {
        if self.closed {
            Err(ErrorKind::Stopped)
        } else if self.waiting.len() + ops > MAX_WAITING {
            Err(ErrorKind::TooManyRequests)
        } else {
            Ok(())
        }
    }

    fn add(&mut self, op: Op) -> oneshot::Receiver<Result<Reply, ErrorKind>> {
        let (reply, receiver) = oneshot::channel();
        self.waiting.push_back(Waiting { op, reply, since: Instant::now() });
        receiver
    }

    /// Returns whether another entry may be sent before an entry in flight completes.
    fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT
    }

    /// Takes the operations for the next entry, if any are queued and an entry may be sent.
    fn take(&mut self) -> Option<(u64, Vec<Op>)> {
        if !self.has_room() {
            return None;
        }
        let mut ops = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        while ops.len() < MAX_OPS
            && bytes < MAX_BYTES
            && let Some(Waiting { op, reply, .. }) = self.waiting.pop_front()
        {
            // No caller waits for this any more.
            if reply.is_closed() {
                continue;
            }
            bytes += op.encoded_len();
            ops.push(op);
            replies.push(reply);
        }
        if ops.is_empty() {
            return None;
        }
        self.next += 1;
        self.is_busy = ops.len() > 1;
        self.in_flight.push(InFlight { number: self.next, since: Instant::now(), replies });
        Some((self.next, ops))
    }
}

/// Performs an operation on the whole cluster.
pub(crate) async fn propose(node: &Node, op: Op) -> Result<Reply, ErrorKind> {
    let batcher = &node.inner.proposals;
    let (reply, alone) = {
        let mut queue = batcher.lock();
        queue.check_room(1)?;
        let reply = queue.add(op);
        let is_alone = queue.waiting.len() == 1 && queue.in_flight.is_empty() && !queue.is_busy;
        let alone = if is_alone { queue.take() } else { None };
        let can_be_sent = alone.is_none() && queue.has_room();
        if queue.is_asleep || can_be_sent {
            batcher.more.notify_one();
        }
        (reply, alone)
    };
    if let Some((number, ops)) = alone {
        let batch = batch(node, ops);
        if node.is_leader() {
            send(node, number, batch).await;
        } else {
            forward(node.clone(), number, batch).await;
        }
    }
    reply.await.unwrap_or(Err(ErrorKind::Stopped))
}

/// Proposes an operation when this member has no disk space for it. Waits until another member is the leader, and
/// forwards the operation there. The operation bypasses the queue, because the queue would append it locally if this
/// member won an election meanwhile. If this member regains enough space while it waits, the operation is proposed
/// normally.
pub(crate) async fn propose_via_peer(node: &Node, op: Op) -> Result<Reply, ErrorKind> {
    let deadline = Instant::now() + node.inner.options.request_timeout;
    let mut retries = RETRIES;
    while node.others_have_room() && Instant::now() < deadline {
        if let Some(leader) = node.leader().filter(|leader| *leader != node.id()) {
            match write_there(node, leader, &batch(node, vec![op.clone()])).await {
                Err(ErrorKind::NotLeader | ErrorKind::NoLeader) => {}
                replies => return replies?.pop().ok_or(ErrorKind::TimeoutDueToConnectionLost),
            }
        }
        sleep(retries.pause()).await;
        // This member may have freed space meanwhile by purging its log.
        if let Ok(_admitted) = node.admit(&op).await {
            return propose(node, op).await;
        }
    }
    Err(ErrorKind::NoSpace)
}

impl Node {
    /// Commits operations that this member decided on as the leader of `term`. Unlike [`Node::propose`], this never
    /// forwards them, because a later leader may have newer information, such as a lease renewal.
    ///
    /// # Errors
    /// Fails with `NotLeader` if `term` has ended, and with any error of [`Node::propose`].
    pub async fn propose_as_leader(&self, term: u64, ops: Vec<Op>) -> Result<(), ErrorKind> {
        let mut admitted = Vec::new();
        for op in &ops {
            kv_core::check_op(op)?;
            admitted.push(self.admit(op).await?);
        }
        if self.term() != term {
            return Err(ErrorKind::NotLeader);
        }
        write_here(self, &batch(self, ops)).await.map(drop)
    }
}

fn batch(node: &Node, ops: Vec<Op>) -> Batch {
    Batch { time_ms: (node.inner.options.clock)(), ops }
}

/// Sends the queued operations as log entries, for as long as the member runs.
pub(crate) async fn run(node: Node) {
    struct Close<'n> {
        node: &'n Node,
    }
    impl Drop for Close<'_> {
        fn drop(&mut self) {
            self.node.inner.proposals.close();
        }
    }
    let close = Close { node: &node };
    let batcher = &node.inner.proposals;
    let mut forwarded = JoinSet::new();
    let mut checked_at = Instant::now();
    loop {
        batcher.wait().await;
        if checked_at.elapsed() >= POLL_INTERVAL {
            checked_at = Instant::now();
            batcher.give_up_after(node.inner.options.request_timeout);
        }
        while forwarded.try_join_next().is_some() {}
        let refused = std::mem::take(&mut batcher.lock().refused);
        for (number, batch) in refused {
            forwarded.spawn(forward(close.node.clone(), number, batch));
        }
        if batcher.lock().has_room() {
            batcher.gather().await;
        }
        loop {
            let Some((number, ops)) = batcher.lock().take() else { break };
            let batch = batch(&node, ops);
            if node.is_leader() {
                send(&node, number, batch).await;
            } else {
                forwarded.spawn(forward(node.clone(), number, batch));
            }
        }
    }
}

/// Submits an entry to this member's log.
async fn send(node: &Node, number: u64, batch: Batch) {
    let proposal = Proposal(batch.encode_to_vec().into());
    let completion = Completion { node: node.clone(), number, done: false };
    let callback = Callback::new(move |result| completion.take(result, batch));
    // If the Raft core has stopped, the callback is dropped, and `Completion` reports the error.
    let _ = node.inner.raft.client_write_ff(proposal, Some(callback)).await;
}

/// A guard that ensures that every entry is completed, with replies or with an error.
struct Completion {
    node: Node,
    number: u64,
    done: bool,
}

impl Completion {
    fn with(mut self, answers: Result<Vec<Reply>, ErrorKind>) {
        self.done = true;
        self.node.inner.proposals.complete(self.number, answers);
    }

    fn take(mut self, result: ClientWriteResult<TypeConfig>, batch: Batch) {
        match result {
            Ok(response) => self.with(Ok(response.data.0)),
            // The entry was rejected before it was appended, so it can be retried on the new leader.
            Err(ClientWriteError::ForwardToLeader(_)) => {
                self.done = true;
                self.node.inner.proposals.refuse(self.number, batch);
            }
            Err(_) => self.with(Err(ErrorKind::TimeoutDueToLeaderFail)),
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if !self.done {
            self.node.inner.proposals.complete(self.number, Err(ErrorKind::Stopped));
        }
    }
}

/// Gets an entry into the log through the current leader.
async fn forward(node: Node, number: u64, batch: Batch) {
    let completion = Completion { node, number, done: false };
    let answers = write(&completion.node, batch).await;
    completion.with(answers);
}

async fn write(node: &Node, mut batch: Batch) -> Result<Vec<Reply>, ErrorKind> {
    let deadline = Instant::now() + node.inner.options.request_timeout;
    let mut retries = RETRIES;
    loop {
        match node.leader() {
            Some(leader) if leader == node.inner.id => match write_here(node, &batch).await {
                Err(ErrorKind::NotLeader) => {}
                done => return done,
            },
            Some(leader) => match write_there(node, leader, &batch).await {
                Err(ErrorKind::NotLeader | ErrorKind::NoLeader) => {}
                done => return done,
            },
            None => {}
        }
        if Instant::now() >= deadline {
            return Err(ErrorKind::Timeout);
        }
        sleep(retries.pause()).await;
        batch.time_ms = (node.inner.options.clock)();
    }
}

async fn write_here(node: &Node, batch: &Batch) -> Result<Vec<Reply>, ErrorKind> {
    let (sender, receiver) = oneshot::channel();
    let callback = Callback::new(move |result: ClientWriteResult<TypeConfig>| drop(sender.send(result)));
    let proposal = Proposal(batch.encode_to_vec().into());
    node.inner.raft.client_write_ff(proposal, Some(callback)).await.map_err(|_| ErrorKind::Stopped)?;
    match tokio::time::timeout(node.inner.options.request_timeout, receiver).await {
        Ok(Ok(Ok(response))) => Ok(response.data.0),
        Ok(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Err(ErrorKind::NotLeader),
        Ok(Ok(Err(_))) => Err(ErrorKind::TimeoutDueToLeaderFail),
        Ok(Err(_)) => Err(ErrorKind::Stopped),
        Err(_) => Err(ErrorKind::Timeout),
    }
}

async fn write_there(node: &Node, leader: u64, batch: &Batch) -> Result<Vec<Reply>, ErrorKind> {
    let answer = node.call_member(Some(leader), Kind::Propose, batch.encode_to_vec().into()).await?;
    let replies = BatchReply::decode(answer).map_err(|_| ErrorKind::TimeoutDueToConnectionLost)?;
    Ok(replies.replies)
}

/// Handles an entry that a follower forwarded, by queuing its operations with the local operations. The follower may
/// run a release with fewer checks, so each operation is validated again, and an invalid operation does not fail the
/// others.
pub(crate) async fn answer(node: &Node, payload: Bytes) -> Result<Bytes, String> {
    let entry = LogEntry::decode(payload).map_err(|error| error.to_string())?;
    let not_leader = || Err(ErrorKind::NotLeader.name().to_owned());
    if !node.is_leader() {
        return not_leader();
    }
    let mut ops = Vec::new();
    let mut admitted = Vec::new();
    for op in entry.ops() {
        let checked = async {
            let op = op?;
            kv_core::check_op(&op)?;
            // Only the current leader may expire leases, but a deposed leader of an earlier release forwards its
            // expiries.
            if matches!(op.op, Some(op::Op::LeaseExpire(_))) {
                return Err(ErrorKind::NotLeader);
            }
            admitted.push(node.admit(&op).await?);
            Ok(op)
        };
        match checked.await {
            // `NotLeader` makes the sender retry until the successor has become the leader.
            Err(ErrorKind::NoSpace) if node.successor_with_room().is_some() || !node.is_leader() => {
                return not_leader();
            }
            checked => ops.push(checked),
        }
    }
    let waiting: Vec<_> = {
        let mut queue = node.inner.proposals.lock();
        queue.check_room(ops.len()).map_err(|kind| kind.name().to_owned())?;
        let waiting = ops.into_iter().map(|op| op.map(|op| queue.add(op))).collect();
        if queue.has_room() {
            node.inner.proposals.more.notify_one();
        }
        waiting
    };
    let mut replies = Vec::new();
    let mut room = MAX_REPLY_BYTES;
    for waiting in waiting {
        let reply = match waiting {
            Ok(reply) => reply.await.unwrap_or(Err(ErrorKind::Stopped)).map_err(unknown_outcome)?,
            Err(kind) => LogEntry::error_reply(kind),
        };
        let left = room.checked_sub(reply.encoded_len());
        room = left.unwrap_or(room);
        // A reply that does not fit becomes a timeout error. The operation was applied, so the error must not suggest
        // that it was rejected.
        replies.push(if left.is_some() {
            reply
        } else {
            LogEntry::error_reply(ErrorKind::TimeoutDueToConnectionLost)
        });
    }
    Ok(BatchReply { replies }.encode_to_vec().into())
}

/// Builds the error for a forwarded entry that may be partly applied. Such an entry must not be retried, so
/// `NotLeader`, which would cause a retry, is reported as a timeout.
fn unknown_outcome(kind: ErrorKind) -> String {
    match kind {
        ErrorKind::NotLeader => ErrorKind::TimeoutDueToLeaderFail.name().to_owned(),
        kind => kind.name().to_owned(),
    }
}
