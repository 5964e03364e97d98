//! The transport between members on their peer URLs: `line` for frequent calls, and gRPC for the rest. Calls carry the
//! cluster ID and both member IDs, so that a member of another cluster, or at a reused address, is rejected.

mod hints;
mod line;
mod lone_start;

use std::{
    borrow::Cow,
    collections::HashMap,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, PoisonError, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use kv_api::internal::{
    PeerCall, PeerReply, SnapshotChunk, peer_call::Kind, peer_client::PeerClient, peer_server,
};
use kv_client::connect::Channel;
use kv_core::View;
use kv_raft::{BoxFuture, Node, Peer, Transport, image};
use kv_store::{Collected, Incoming};
use tokio::sync::{Notify, mpsc};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    lessor::Lessor,
    metrics::{Peers, Traffic},
};
use hints::Hints;
use line::{Lines, Parties};
pub use lone_start::LoneStart;

/// The reply to calls from a removed member. The peer protocol has no error code for this case, so callers match this
/// text and it must not change.
const REMOVED: &str = "the member has been permanently removed from the cluster";
const MAX_MESSAGE: usize = 256 << 20;
/// How long requests may go unanswered before their connection is dropped. After a partition, TCP itself may wait much
/// longer to retransmit.
const SILENT: Duration = Duration::from_secs(2);
/// The maximum size of an append that counts as a heartbeat. Larger appends carry entries and wait for a sync, so their
/// latency measures the disk instead of the network.
const HEARTBEAT: usize = 256;
/// The number of snapshot chunks that are buffered while the store writes one batch.
const RECEIVED_PIECES: usize = 16;

/// The transport for calls to other members.
pub struct Wire {
    cluster_id: u64,
    member_id: u64,
    config: kv_client::Config,
    /// The connection to each URL, with the time of its last response.
    channels: Mutex<HashMap<String, (Channel, Instant)>>,
    /// The number of failed connections to each member, which selects the URL to try next.
    turns: Mutex<HashMap<u64, usize>>,
    /// The URL at which each member last responded.
    reached_at: Mutex<HashMap<u64, String>>,
    hints: Hints,
    removed: Notify,
    lines: Lines,
    peers: Arc<Peers>,
}

impl Wire {
    pub fn new(
        cluster_id: u64,
        member_id: u64,
        mut config: kv_client::Config,
        election: Duration,
        peers: Arc<Peers>,
    ) -> Self {
        // The timeout is the same as etcd's, and includes the TLS handshake.
        config.connect_timeout = Duration::from_secs(1) + election;
        let lines = Lines::new(config.clone());
        Self {
            cluster_id,
            member_id,
            config,
            channels: Mutex::default(),
            turns: Mutex::default(),
            reached_at: Mutex::default(),
            hints: Hints::default(),
            removed: Notify::new(),
            lines,
            peers,
        }
    }

    /// Sets the hints file, a JSON file that maps member IDs to additional peer URLs. A member's hinted URL is tried
    /// when the member is unreachable.
    #[must_use]
    pub fn with_hints(self, file: PathBuf) -> Self {
        Self { hints: Hints::in_file(file), ..self }
    }

    /// Waits until another member reports that this member was removed.
    pub async fn refused_as_removed(&self) {
        self.removed.notified().await;
    }

    /// Returns `peer` with up to two more URLs to try: its hinted URL, and the URL at which it last responded. After
    /// `member update`, a member keeps listening at its previous URL until it restarts.
    fn with_further_urls<'p>(&self, to: u64, peer: &'p Peer) -> Cow<'p, Peer> {
        let mut peer = Cow::Borrowed(peer);
        if let Some(hint) = self.hints.url(to).filter(|url| !peer.urls.contains(url)) {
            peer.to_mut().urls.push(hint);
        }
        let reached_at = self.reached_at.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(former) = reached_at.get(&to).filter(|url| !peer.urls.contains(url)) {
            peer.to_mut().urls.push(former.clone());
        }
        peer
    }

    fn channel(&self, url: &str) -> io::Result<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((channel, _)) = channels.get(url) {
            return Ok(channel.clone());
        }
        let channel = kv_client::connect::channel(url, &self.config).map_err(io::Error::other)?;
        channels.insert(url.to_owned(), (channel.clone(), Instant::now()));
        Ok(channel)
    }

    fn url<'p>(&self, to: u64, peer: &'p Peer) -> io::Result<&'p String> {
        let turn = self.turns.lock().unwrap_or_else(PoisonError::into_inner).get(&to).copied().unwrap_or(0);
        peer.urls
            .get(turn % peer.urls.len().max(1))
            .ok_or_else(|| io::Error::other("the member has no peer URL"))
    }

    /// Switches to the member's next URL after `url` has failed. Does nothing if another call has already switched away
    /// from `url`.
    fn try_next_url(&self, to: u64, peer: &Peer, url: &String) {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = turns.entry(to).or_default();
        if peer.urls.get(*turn % peer.urls.len().max(1)) == Some(url) {
            *turn += 1;
        }
    }

    fn client(&self, to: u64, peer: &Peer) -> io::Result<(String, PeerClient<Channel>)> {
        let url = self.url(to, peer)?;
        let client = PeerClient::new(self.channel(url)?);
        Ok((
            url.clone(),
            client.max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE),
        ))
    }

    /// Drops a failed connection, because the peer may have restarted at another address.
    fn forget(&self, url: &str) {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner).remove(url);
    }

    fn answered(&self, url: &str) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, answered)) = channels.get_mut(url) {
            *answered = Instant::now();
        }
    }

    /// Handles a timeout, which may mean a slow member or a dead connection. Drops the connection if it has long been
    /// silent.
    fn timed_out(&self, url: &str) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if channels.get(url).is_some_and(|(_, answered)| answered.elapsed() > SILENT) {
            channels.remove(url);
        }
    }
}

impl Wire {
    async fn call_by_grpc(
        &self,
        to: u64,
        peer: &Peer,
        kind: Kind,
        payload: Bytes,
        limit: Duration,
    ) -> io::Result<Result<Bytes, String>> {
        let (url, mut client) = self.client(to, peer)?;
        let call =
            PeerCall { kind: kind.into(), cluster_id: self.cluster_id, to, from: self.member_id, payload };
        match tokio::time::timeout(limit, client.call(call)).await {
            Ok(Ok(reply)) => {
                self.answered(&url);
                let PeerReply { payload, error } = reply.into_inner();
                Ok(if error.is_empty() { Ok(payload) } else { Err(error) })
            }
            Ok(Err(status)) => {
                self.forget(&url);
                let never = kv_client::never_sent(&status);
                let kind = if never { io::ErrorKind::NotConnected } else { io::ErrorKind::Other };
                Err(call_error(kind, status.message()))
            }
            Err(_) => {
                self.timed_out(&url);
                Err(io::ErrorKind::TimedOut.into())
            }
        }
    }
}

/// A peer rejected a call because this member was removed from the cluster.
#[derive(Debug)]
struct RemovedError;

impl std::fmt::Display for RemovedError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(REMOVED)
    }
}

impl std::error::Error for RemovedError {}

/// Converts the message of a failed call to a peer into an I/O error. If the message says that this member was removed
/// from the cluster, the error wraps a `RemovedError`.
fn call_error(kind: io::ErrorKind, message: &str) -> io::Error {
    if message == REMOVED {
        io::Error::new(kind, RemovedError)
    } else {
        io::Error::new(kind, message.to_owned())
    }
}

impl Transport for Wire {
    fn call<'a>(
        &'a self,
        to: u64,
        peer: &'a Peer,
        kind: Kind,
        payload: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let traffic = self.peers.with(to);
            let size = payload.len();
            let requested = Instant::now();
            let peer = &*self.with_further_urls(to, peer);
            let url = self.url(to, peer)?;
            let answer = if line::takes(kind, &payload) {
                let parties = Parties { cluster: self.cluster_id, to, from: self.member_id };
                let requested = self.lines.round_trip(url, parties, kind, &payload);
                let answer = tokio::time::timeout(limit, requested).await;
                answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            } else {
                self.call_by_grpc(to, peer, kind, payload, limit).await
            };
            let answer = answer.map_err(|error| {
                if peer.urls.len() < 2 || traffic.is_active() && error.kind() == io::ErrorKind::TimedOut {
                    return error;
                }
                self.try_next_url(to, peer, url);
                // The member may listen on another URL, so a refused connection does not prove that its process is
                // gone.
                match error.kind() {
                    io::ErrorKind::ConnectionRefused => io::Error::new(io::ErrorKind::NotConnected, error),
                    _ => error,
                }
            });
            let answer = answer.inspect_err(|error| {
                self.hints.reload();
                if error.get_ref().is_some_and(|source| source.is::<RemovedError>()) {
                    self.peers.is_dismissed.store(true, Ordering::Relaxed);
                    self.removed.notify_one();
                }
                if traffic.not_sent() {
                    tracing::warn!(member = format!("{to:x}"), urls = ?peer.urls, %error, "member not reached");
                }
                if kind == Kind::Append {
                    traffic.appended(None);
                    self.peers.failed_heartbeats.fetch_add(u64::from(size <= HEARTBEAT), Ordering::Relaxed);
                }
            })?;
            self.reached_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .entry(to)
                .or_default()
                .clone_from(url);
            traffic.reached();
            traffic.sent(size);
            traffic.received(answer.as_ref().map_or(0, Bytes::len));
            if kind == Kind::Append {
                traffic.appended(Some(requested.elapsed()));
                if size <= HEARTBEAT {
                    traffic.round_trip(requested.elapsed());
                }
            }
            answer.map_err(io::Error::other)
        })
    }

    fn send_image<'a>(
        &'a self,
        to: u64,
        peer: &'a Peer,
        head: Bytes,
        view: View,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let (url, mut client) = self.client(to, &self.with_further_urls(to, peer))?;
            let _timed = self.peers.snapshots_sent.begin();
            let (sender, receiver) = mpsc::channel(4);
            let first = SnapshotChunk { meta: head, cluster_id: self.cluster_id, to, ..Default::default() };
            let traffic = self.peers.with(to);
            let reading = tokio::task::spawn_blocking(move || send_pieces(&sender, first, &view, &traffic));
            let chunks = tokio_stream::wrappers::ReceiverStream::new(receiver);
            let reply = client.install(chunks).await.map_err(|status| {
                self.peers.with(to).count_snapshot(false);
                self.forget(&url);
                io::Error::other(status.message().to_owned())
            })?;
            reading.await.map_err(io::Error::other)??;
            self.peers.with(to).count_snapshot(true);
            tracing::info!(member = format!("{to:x}"), "sent database snapshot");
            let reply = reply.into_inner();
            if reply.error.is_empty() { Ok(reply.payload) } else { Err(io::Error::other(reply.error)) }
        })
    }
}

fn send_pieces(
    sender: &mpsc::Sender<SnapshotChunk>,
    first: SnapshotChunk,
    view: &View,
    traffic: &Traffic,
) -> io::Result<()> {
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    sender.blocking_send(first).map_err(gone)?;
    image::each_piece(view, &mut |records| {
        let crc = crc32fast::hash(&records);
        traffic.sent(records.len());
        sender.blocking_send(SnapshotChunk { records, crc, ..Default::default() }).map_err(gone)
    })?;
    sender.blocking_send(SnapshotChunk { last: true, ..Default::default() }).map_err(gone)
}

/// Stores all chunks of a snapshot. An incomplete snapshot is discarded.
fn store_pieces(
    mut incoming: Box<dyn Incoming>,
    mut pieces: mpsc::Receiver<SnapshotChunk>,
) -> io::Result<Collected> {
    while let Some(chunk) = pieces.blocking_recv() {
        if chunk.last {
            return incoming.finish();
        }
        incoming.add(image::pairs(chunk.records)?)?;
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// The service that handles calls from other members.
#[derive(Clone)]
pub struct PeerService {
    pub cluster_id: u64,
    pub member_id: u64,
    /// The member's Raft node and lessor, set once the member is running.
    pub member: Arc<OnceLock<(Node, Arc<Lessor>)>>,
    pub peers: Arc<Peers>,
    /// How long a peer may stall within a message. The default is the idle timeout between messages.
    pub read_timeout: Option<Duration>,
}

impl kv_listener::Lines for PeerService {
    fn serve(&self, stream: Box<dyn net_transport::Wire>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(line::serve(self, stream))
    }
}

impl PeerService {
    fn check(&self, cluster_id: u64, to: u64) -> Result<&(Node, Arc<Lessor>), Status> {
        if cluster_id != self.cluster_id {
            return Err(kv_api::ErrorKind::ClusterIdMismatch.into());
        }
        if to != self.member_id {
            return Err(Status::failed_precondition("this address belongs to another member now"));
        }
        self.member.get().ok_or_else(|| Status::unavailable("this member is starting"))
    }

    /// Receives the next chunk of a snapshot.
    async fn piece(&self, chunks: &mut Streaming<SnapshotChunk>) -> Result<SnapshotChunk, Status> {
        let next = tokio::time::timeout(self.read_timeout.unwrap_or(line::SILENCE), chunks.message()).await;
        let next = next.map_err(|_| Status::deadline_exceeded("the stream has stalled"))?;
        next?.ok_or_else(|| Status::invalid_argument("the stream broke off"))
    }

    /// Handles a peer's call. An outer error means that the call was rejected, for example because it is meant for
    /// another member. An inner error means that the call was accepted but failed.
    async fn answer(
        &self,
        parties: Parties,
        kind: Kind,
        payload: Bytes,
    ) -> Result<Result<Bytes, String>, Status> {
        let is_for_us = parties.cluster == self.cluster_id && parties.to == self.member_id;
        if is_for_us && self.peers.lone_start.rejects(self.member.get().map(|(node, _)| node), parties.from) {
            return Err(Status::unavailable("this member has lost its data"));
        }
        let (node, lessor) = self.check(parties.cluster, parties.to)?;
        refuse_removed(node, parties.from)?;
        let traffic = self.peers.with(parties.from);
        traffic.received(payload.len());
        if kind == Kind::Append {
            traffic.was_appended();
        }
        let answer = match kind {
            Kind::KeepAlive => lessor.answer_keep_alive(&payload).await,
            Kind::TimeToLive => lessor.answer_time_to_live(&payload).await,
            Kind::Membership => crate::grpc::cluster::answer_about(node, &self.peers, &payload),
            kind => node.answer(kind, payload).await,
        };
        traffic.sent(answer.as_ref().map_or(0, Bytes::len));
        Ok(answer)
    }
}

/// Rejects calls from a removed member. After `--force-new-cluster`, removed members may still form a quorum of the old
/// cluster, and this member must not accept one of them as its leader.
fn refuse_removed(node: &Node, from: u64) -> Result<(), Status> {
    if !node.replicates_to(from) && node.view().was_removed(from).unwrap_or(false) {
        return Err(Status::failed_precondition(REMOVED));
    }
    Ok(())
}

#[tonic::async_trait]
impl peer_server::Peer for PeerService {
    async fn call(&self, request: Request<PeerCall>) -> Result<Response<PeerReply>, Status> {
        let call = request.into_inner();
        let parties = Parties { cluster: call.cluster_id, to: call.to, from: call.from };
        Ok(Response::new(match self.answer(parties, call.kind(), call.payload).await? {
            Ok(payload) => PeerReply { payload, error: String::new() },
            Err(error) => PeerReply { payload: Bytes::new(), error },
        }))
    }

    async fn install(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<PeerReply>, Status> {
        let mut chunks = request.into_inner();
        let first = self.piece(&mut chunks).await?;
        let (node, _) = self.check(first.cluster_id, first.to)?;
        let failed = |error: io::Error| Status::internal(error.to_string());
        let incoming = node.begin_image().map_err(failed)?;
        let _timed = self.peers.snapshots_received.begin();
        let (sender, pieces) = mpsc::channel(RECEIVED_PIECES);
        let node = node.clone();
        // A state that has arrived whole is installed even if the leader no longer waits.
        let installing = tokio::spawn(async move {
            let collected = tokio::task::spawn_blocking(move || store_pieces(incoming, pieces)).await??;
            io::Result::Ok(node.install_image(first.meta, collected).await)
        });
        loop {
            let chunk = self.piece(&mut chunks).await?;
            let is_last = chunk.last;
            if !is_last && crc32fast::hash(&chunk.records) != chunk.crc {
                return Err(Status::data_loss("a piece of the state was damaged on the way"));
            }
            // If storing failed, its task has the reason.
            if sender.send(chunk).await.is_err() || is_last {
                break;
            }
        }
        let installed = installing.await.map_err(|_| Status::internal("storing panicked"))?;
        Ok(Response::new(match installed.map_err(failed)? {
            Ok(payload) => PeerReply { payload, error: String::new() },
            Err(error) => PeerReply { payload: Bytes::new(), error },
        }))
    }
}
