//! Encodes and decodes openraft's RPCs and sends them over a [`Transport`], which manages the connections.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use kv_core::View;
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Image, Kind, Peer, TypeConfig,
    entry::{decode, decode_with_trailer, encode, encode_with_trailer},
    one_way::OneWay,
    space::Space,
    transfers::Transfers,
    types::{Snapshot, Vote},
};

/// The number of payload bytes that extend a call's timeout by one millisecond, so that large entries arrive in time.
const BYTES_PER_MILLISECOND: u64 = 100;

/// A boxed future, as [`Transport`] returns it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The network between members. It may lose, delay and reorder messages, but must not forge them.
pub trait Transport: Send + Sync + 'static {
    /// Makes one call and waits up to `limit` for the response. A `NotConnected` error guarantees that nothing was
    /// sent. `ConnectionRefused` also guarantees that no process listens at the address.
    fn call<'a>(
        &'a self,
        to: u64,
        peer: &'a Peer,
        kind: Kind,
        payload: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Bytes>>;

    /// Sends a snapshot with the header `head`, and waits until it is installed.
    fn send_image<'a>(
        &'a self,
        to: u64,
        peer: &'a Peer,
        head: Bytes,
        image: View,
    ) -> BoxFuture<'a, io::Result<Bytes>>;
}

/// Looks up a member's URLs in the current membership.
pub(crate) type Directory = Box<dyn Fn(u64) -> Option<Peer> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    /// The lookup for members' URLs, set once openraft is running.
    pub(crate) directory: Arc<OnceLock<Directory>>,
    pub(crate) one_way: Arc<OneWay>,
    pub(crate) space: Arc<Space>,
    pub(crate) transfers: Arc<Transfers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Link {
        Link { target, first_known: node.clone(), network: self.clone() }
    }
}

pub(crate) struct Link {
    target: u64,
    first_known: Peer,
    network: Network,
}

impl Link {
    /// Returns the target member with its current URLs. They are looked up each time, because openraft keeps using the
    /// same link after a member's URLs change.
    fn peer(&self) -> Peer {
        let current = self.network.directory.get().and_then(|directory| directory(self.target));
        current.unwrap_or_else(|| self.first_known.clone())
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let unreachable = |error: io::Error| RPCError::Unreachable(Unreachable::new(&error));
        let Network { transport, space, .. } = &self.network;
        let trailer = if kind == Kind::Append { space.trailer() } else { Vec::new() };
        let payload = encode_with_trailer(request, &trailer).map_err(unreachable)?;
        let limit = timeout + Duration::from_millis(payload.len() as u64 / BYTES_PER_MILLISECOND);
        let answer = transport.call(self.target, &self.peer(), kind, payload, limit).await;
        if kind == Kind::Append && answer.is_err() {
            space.follower_answered(self.target, None);
        }
        let answer = answer.map_err(unreachable)?;
        let (answer, trailer) = decode_with_trailer(&answer).map_err(unreachable)?;
        if kind == Kind::Append {
            space.follower_answered(self.target, Some(trailer));
            self.network.one_way.follower_answered(self.target, trailer);
        }
        Ok(answer)
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = Image;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        // `hard_ttl` is about one election timeout. The Raft core enforces it for heartbeats, so a heartbeat must time
        // out here first for its failure to be counted. Requests with entries get more time, because they wait for the
        // follower's disk.
        let timeout =
            if rpc.entries.is_empty() { option.hard_ttl() * 19 / 20 } else { option.hard_ttl() * 2 };
        self.call(Kind::Append, &rpc, timeout).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::Vote, &rpc, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::PreVote, &rpc, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable = |error: io::Error| StreamingError::Unreachable(Unreachable::new(&error));
        let Image::View(view) = snapshot.snapshot else {
            return Err(unreachable(io::ErrorKind::InvalidInput.into()));
        };
        let transfer = self.network.transfers.begin(snapshot.meta.last_log_id.map_or(0, |id| id.index));
        let head = encode(&(vote, snapshot.meta)).map_err(unreachable)?;
        let peer = self.peer();
        tokio::select! {
            answer = self.network.transport.send_image(self.target, &peer, head, view) => {
                let answer = answer.map_err(unreachable)?;
                transfer.arrived();
                decode(&answer).map_err(unreachable)
            }
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::Transfer, &request, option.hard_ttl()).await
    }
}
