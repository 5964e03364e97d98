//! A watch that resumes at the next revision after a broken stream, a server restart or a leader change, without losing
//! or repeating events. It ends only if its history was compacted, the store was rolled back, or the caller drops it.

use backoff::Backoff;
use bytes::Bytes;
use kv_api::{
    ErrorKind,
    etcdserverpb::{
        RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
        watch_client::WatchClient, watch_request::RequestUnion,
    },
    mvccpb::Event,
    prefix_end,
};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Status, Streaming};

use crate::{
    Client, Error, Interruption,
    connect::Channel,
    history::Content,
    login::{self, STALE_TOKEN},
};

const RETRIES: Backoff = Backoff::from_millis(40, 1280);

/// What to watch.
#[derive(Debug, Clone, Default)]
pub struct WatchOptions {
    pub key: Bytes,
    /// The end of the range as in a range request, or empty to watch one key.
    pub range_end: Bytes,
    /// The first revision to watch, or 0 to watch only future changes.
    pub start_revision: i64,
    /// Whether events include the previous key-value pair.
    pub prev_kv: bool,
    /// Whether an idle watch receives empty responses that report the current revision.
    pub progress_notify: bool,
}

impl WatchOptions {
    /// Watches one key, starting now.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), ..Self::default() }
    }

    /// Watches all keys with a prefix, starting now.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let key = prefix.into();
        Self { range_end: prefix_end(&key), key, ..Self::default() }
    }

    /// Starts the watch at this revision, usually the header revision of a read plus 1.
    #[must_use]
    pub fn from_revision(mut self, revision: i64) -> Self {
        self.start_revision = revision;
        self
    }

    /// Includes the previous key-value pair in each event.
    #[must_use]
    pub fn with_prev_kv(mut self) -> Self {
        self.prev_kv = true;
        self
    }

    /// Builds a request that reads the watched range as it was just before the start revision.
    fn range(&self) -> RangeRequest {
        // A watch accepts the empty key, and a read does not.
        let key = if self.key.is_empty() { Bytes::from_static(&[0]) } else { self.key.clone() };
        let revision = (self.start_revision - 1).max(0);
        RangeRequest { key, range_end: self.range_end.clone(), revision, ..Default::default() }
    }
}

/// A batch that holds all events of one or more revisions.
#[derive(Debug, Clone)]
pub struct Watched {
    /// The store's revision when the response was sent.
    pub revision: i64,
    /// The response's complete header.
    pub header: ResponseHeader,
    pub events: Vec<Event>,
}

/// An error that ends a watch permanently.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    #[error("history before revision {0} was compacted; read again, then watch from there")]
    Compacted(i64),
    #[error("the server ended the watch: {0}")]
    Canceled(String),
}

/// A running watch. Dropping this value cancels the watch.
pub struct Watcher {
    client: Client,
    position: Position,
    /// The hashes of the watched range, kept only for [`Client::read_and_watch`].
    content: Option<Content>,
    stream: Option<Stream>,
    /// The task that reconnects the watch. It keeps running even if [`Watcher::next`] is cancelled repeatedly.
    reconnecting: JoinSet<Result<Stream, WatchError>>,
    /// Events of a revision whose remaining fragments are still to come.
    partial: Vec<Event>,
}

/// The point at which a watch resumes, and the store state that it expects there.
#[derive(Clone, Default)]
struct Position {
    options: WatchOptions,
    /// The header with the highest revision so far.
    seen: Option<ResponseHeader>,
    /// The digest of the watched range just before `options.start_revision`.
    digest: Option<u64>,
}

struct Stream {
    _requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    /// The header of the response that confirmed the watch.
    created: ResponseHeader,
    /// The failover counter of the stream's endpoint. See [`Client::move_on_from`].
    turn: usize,
}

impl Client {
    /// Starts a watch and waits until the server confirms it, so that later writes are certain to be seen.
    ///
    /// The watch detects a restored store by a changed cluster ID or a lower revision. Callers that keep a copy of the
    /// range should use [`Client::read_and_watch`].
    ///
    /// # Errors
    /// Fails if no endpoint answers within the request timeout, or the start revision is compacted.
    pub async fn watch(&self, options: WatchOptions) -> Result<Watcher, Error> {
        self.start_watch(Position { options, ..Position::default() }, None).await
    }

    /// Reads the range as it was just before the start revision, and watches it from there. If the start revision is 0,
    /// reads the range's current contents.
    ///
    /// Applying the events to the initial pairs always yields the store's contents. Each reconnect verifies this by
    /// reading the range again. The watch ends if the store was restored, even if its revision has since caught up.
    ///
    /// # Errors
    /// Fails in the same cases as [`Client::watch`] and [`Client::range`].
    pub async fn read_and_watch(&self, mut options: WatchOptions) -> Result<(RangeResponse, Watcher), Error> {
        let range = self.range(options.range()).await?;
        if options.start_revision == 0 {
            options.start_revision = range.header.unwrap_or_default().revision + 1;
        }
        let position = Position { options, seen: range.header, digest: None };
        let watcher = self.start_watch(position, Some(Content::of(&range.kvs))).await?;
        Ok((range, watcher))
    }

    async fn start_watch(&self, position: Position, content: Option<Content>) -> Result<Watcher, Error> {
        let limit = self.request_timeout();
        let stream = tokio::time::timeout(limit, position.connect(self, None));
        let stream = stream.await.map_err(|_| Error::Timeout(limit))??;
        let (reconnecting, partial) = Default::default();
        let mut watcher =
            Watcher { client: self.clone(), position, content, stream: None, reconnecting, partial };
        watcher.continue_on(stream);
        Ok(watcher)
    }
}

impl Watcher {
    /// Waits for the next events, reconnecting as often as necessary. This method is cancel-safe.
    ///
    /// # Errors
    /// Fails only if the watch cannot continue. See [`WatchError`].
    pub async fn next(&mut self) -> Result<Watched, WatchError> {
        loop {
            let Some(stream) = &mut self.stream else {
                let Some(Ok(stream)) = self.reconnecting.join_next().await else {
                    return Err(WatchError::Canceled("it has ended before".into()));
                };
                self.continue_on(stream?);
                continue;
            };
            let turn = stream.turn;
            let received = tokio::select! {
                biased;
                received = stream.receive() => received,
                () = self.client.until_other_is_preferred(turn) => {
                    Err(Status::unavailable("another member is preferred").into())
                }
            };
            match received {
                Ok(response) => {
                    if let Some(watched) = self.take(response) {
                        return Ok(watched);
                    }
                }
                Err(Error::Watch(ended)) => {
                    self.stream = None;
                    return Err(ended);
                }
                Err(error) => self.reconnect(&error),
            }
        }
    }

    fn continue_on(&mut self, stream: Stream) {
        if self.position.options.start_revision == 0 {
            self.position.options.start_revision = stream.created.revision + 1;
        }
        self.position.see(stream.created);
        self.stream = Some(stream);
    }

    fn reconnect(&mut self, error: &Error) {
        tracing::debug!(%error, from = self.position.options.start_revision, "watch broke off, resuming");
        if let Some(stream) = self.stream.take() {
            self.client.move_on_from(stream.turn);
        }
        self.partial.clear();
        let position =
            Position { digest: self.content.as_ref().map(Content::digest), ..self.position.clone() };
        let client = self.client.clone();
        let interruption = self.client.interruption(error);
        self.reconnecting.spawn(async move {
            let mut retries = RETRIES;
            tokio::time::sleep(retries.pause()).await;
            position.connect(&client, Some(&interruption)).await
        });
    }

    fn take(&mut self, response: WatchResponse) -> Option<Watched> {
        let header = response.header.unwrap_or_default();
        self.position.see(header);
        self.partial.extend(response.events);
        if response.fragment {
            return None;
        }
        let events = std::mem::take(&mut self.partial);
        let options = &mut self.position.options;
        match events.iter().filter_map(|e| e.kv.as_ref()).map(|kv| kv.mod_revision).max() {
            Some(last) => options.start_revision = last + 1,
            None if !options.progress_notify => return None,
            None => options.start_revision = options.start_revision.max(header.revision + 1),
        }
        if let Some(content) = &mut self.content {
            events.iter().for_each(|event| content.apply(event));
        }
        Some(Watched { revision: header.revision, header, events })
    }
}

/// Returns whether a new token may resolve the error. etcd 3.4 reports a watch's expired token as a lack of permission.
fn may_need_new_token(error: &Error) -> bool {
    let Error::Watch(WatchError::Canceled(reason)) = error else { return false };
    STALE_TOKEN.iter().chain(&[ErrorKind::PermissionDenied]).any(|kind| reason.contains(kind.text()))
}

impl Position {
    fn see(&mut self, header: ResponseHeader) {
        if self.seen.is_none_or(|seen| seen.revision < header.revision) {
            self.seen = Some(header);
        }
    }

    /// Tries each endpoint in turn until the watch starts or fails permanently.
    async fn connect(
        &self,
        client: &Client,
        interruption: Option<&Interruption>,
    ) -> Result<Stream, WatchError> {
        let limit = client.request_timeout();
        let mut retries = RETRIES;
        loop {
            let (turn, channel) = client.current();
            // A member that is cut off from the cluster would otherwise stay silent for ever.
            let opened =
                tokio::time::timeout(limit, self.open_logged_in(channel.needing_a_leader(), turn)).await;
            let error = match opened.unwrap_or(Err(Error::Timeout(limit))) {
                Ok(stream) => {
                    client.retries().succeed();
                    return Ok(stream);
                }
                Err(Error::Watch(ended)) => return Err(ended),
                Err(error) => error,
            };
            tracing::debug!(%error, from = self.options.start_revision, "could not watch, trying again");
            if let Some(interruption) = interruption {
                interruption.update(&error);
            }
            client.move_on_from(turn);
            // The watch has pauses of its own, because it may go on failing while other calls succeed.
            tokio::join!(tokio::time::sleep(retries.pause()), client.retries().turn());
        }
    }

    /// Opens the watch, and retries once with a new token if the old token may have caused a rejection.
    async fn open_logged_in(&self, channel: Channel, turn: usize) -> Result<Stream, Error> {
        let refusal = match self.open(channel.clone(), turn).await {
            Err(error) if may_need_new_token(&error) => error,
            opened => return opened,
        };
        match login::renew(&channel).await.map_err(Error::from) {
            Ok(true) => self.open(channel, turn).await,
            Ok(false) | Err(Error::Etcd(ErrorKind::AuthFailed)) => Err(refusal),
            Err(error) => Err(error),
        }
    }

    async fn open(&self, channel: Channel, turn: usize) -> Result<Stream, Error> {
        let (sender, receiver) = mpsc::channel(4);
        let create = WatchCreateRequest {
            key: self.options.key.clone(),
            range_end: self.options.range_end.clone(),
            start_revision: self.options.start_revision,
            prev_kv: self.options.prev_kv,
            progress_notify: self.options.progress_notify,
            fragment: true,
            ..Default::default()
        };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        sender.send(create).await.expect("the receiver is below");
        let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
        let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(512 << 20);
        let responses = client.watch(requests).await?.into_inner();
        let mut stream = Stream { _requests: sender, responses, created: ResponseHeader::default(), turn };
        stream.created = stream.receive().await?.header.unwrap_or_default();
        // Verify after opening the stream, so that any later replacement of the store breaks the stream and is noticed.
        self.verify(channel, stream.created).await?;
        Ok(stream)
    }

    /// Returns an error that ends the watch if the store has been rolled back, so that its history no longer matches
    /// what the watch has seen.
    async fn verify(&self, channel: Channel, created: ResponseHeader) -> Result<(), Error> {
        let Some(seen) = self.seen else { return Ok(()) };
        let rewound = |how: String| {
            tracing::warn!("the store has gone back in time: {how}");
            Err(WatchError::Canceled(format!("the store has gone back in time ({how}); read again")).into())
        };
        if created.cluster_id != seen.cluster_id {
            return rewound("it has another cluster id".into());
        }
        let mut kv = Client::kv(channel);
        if created.revision < seen.revision {
            // This member may only be lagging. A linearizable read shows whether it is.
            let one = RangeRequest { key: self.options.range().key, count_only: true, ..Default::default() };
            let now = kv.range(one).await?.into_inner().header.unwrap_or_default().revision;
            if now < seen.revision {
                return rewound(format!("from revision {} to {now}", seen.revision));
            }
        }
        let Some(digest) = self.digest else { return Ok(()) };
        match kv.range(self.options.range()).await.map_err(Error::from) {
            Ok(range) if Content::of(&range.get_ref().kvs).digest() == digest => Ok(()),
            Ok(_) | Err(Error::Etcd(ErrorKind::FutureRev)) => {
                rewound(format!("revision {} has other content", self.options.start_revision - 1))
            }
            Err(Error::Etcd(ErrorKind::Compacted)) => {
                Err(WatchError::Compacted(self.options.start_revision).into())
            }
            Err(error) => Err(error),
        }
    }
}

impl Stream {
    /// Receives the next response. [`Error::Watch`] ends the watch; after any other error, the watch can resume on a
    /// new stream.
    async fn receive(&mut self) -> Result<WatchResponse, Error> {
        let response = self.responses.message().await?.ok_or_else(|| Status::unavailable("stream closed"))?;
        if !response.canceled {
            Ok(response)
        } else if response.compact_revision > 0 {
            Err(WatchError::Compacted(response.compact_revision).into())
        } else if response.cancel_reason.contains(ErrorKind::NoLeader.text()) {
            // etcd's protocol gives the reason only as text.
            Err(Error::Etcd(ErrorKind::NoLeader))
        } else {
            Err(WatchError::Canceled(response.cancel_reason).into())
        }
    }
}
