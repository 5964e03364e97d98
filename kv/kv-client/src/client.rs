//! The client's calls and their failover between endpoints. Watches, leases and elections have their own modules.

use std::{
    error::Error as _,
    future::Future,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    etcdserverpb::{
        self as pb, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, TxnResponse, kv_client::KvClient, lease_client::LeaseClient,
    },
    mvccpb::KeyValue,
    prefix_end,
};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Response, Status};

use crate::{
    Config, ConfigError, Error, Result, Tls, Txn, Unreachable,
    connect::{self, Channel},
    lag::Interruptions,
    login::{self, Login, STALE_TOKEN},
    retry::{self, RetryQueue},
};

const MAX_MESSAGE: usize = 512 << 20;
/// How long the first endpoint must have been preferred before watches move to it. An endpoint that comes and goes must
/// not make them reconnect each time.
const SETTLED: Duration = Duration::from_secs(20);

/// A handle to a cluster. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    names: Vec<String>,
    channels: Vec<Channel>,
    /// Returns how many of the channels are in use. See [`Client::count_endpoints_with`].
    count: OnceLock<Box<dyn Fn() -> usize + Send + Sync>>,
    current: AtomicUsize,
    /// Since when the client keeps using the first endpoint, if it does. See [`Client::prefer_first`].
    prefers_first: watch::Sender<Option<Instant>>,
    retries: RetryQueue,
    /// The lower bound of the request timeout, in milliseconds. See [`Client::allow_requests`].
    allowed_ms: AtomicU64,
    interruptions: Interruptions,
    config: Config,
    created_at: tokio::time::Instant,
}

/// The category of a call, which determines how it is retried.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// A read that one member can serve alone.
    Local,
    /// A read of the cluster's state. It may be retried if its outcome is unknown.
    Read,
    /// The renewal of a lease. It is retried like a read, but does not wait for the retries of other calls.
    Renewal,
    Write,
}

impl Client {
    /// Checks the configuration. Connections open when first needed.
    ///
    /// # Errors
    /// Fails if there is no endpoint, or if an endpoint cannot be parsed or uses https without `tls`.
    pub fn new(config: Config) -> std::result::Result<Self, ConfigError> {
        if config.endpoints.is_empty() {
            return Err(ConfigError::NoEndpoints);
        }
        let login = Login::default();
        let mut channels = Vec::new();
        for endpoint in &config.endpoints {
            let mut channel = connect::channel(endpoint, &config)?;
            channel.login = login.clone();
            channels.push(channel);
        }
        let names = config.endpoints.clone();
        Ok(Self::of(names, channels, config, Instant::now()))
    }

    fn of(names: Vec<String>, channels: Vec<Channel>, config: Config, created_at: Instant) -> Self {
        let (count, current, prefers_first, retries, allowed_ms, interruptions) = Default::default();
        let inner = Inner {
            names,
            channels,
            count,
            current,
            prefers_first,
            retries,
            allowed_ms,
            interruptions,
            config,
            created_at,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the time at which the client was created. Its lease renewals are scheduled relative to this time.
    pub(crate) fn created_at(&self) -> tokio::time::Instant {
        self.inner.created_at
    }

    /// Returns a client that uses only the endpoint at `index`, for status calls and the like.
    #[must_use]
    pub fn pinned(&self, index: usize) -> Self {
        let Inner { names, channels, config, .. } = &*self.inner;
        let at = index % self.endpoints_in_use();
        let config = Config { request_timeout: self.request_timeout(), ..config.clone() };
        Self::of(vec![names[at].clone()], vec![channels[at].clone()], config, self.created_at())
    }

    /// Makes the client use only its first `count()` endpoints. This is for a [`crate::Dialer`] that maps the endpoints to a
    /// changing number of members, so that no member gets two connections. Only the first call has an effect.
    pub fn count_endpoints_with(&self, count: impl Fn() -> usize + Send + Sync + 'static) {
        self.inner.count.get_or_init(|| Box::new(count));
    }

    pub(crate) fn endpoints_in_use(&self) -> usize {
        let all = self.inner.channels.len();
        self.inner.count.get().map_or(all, |count| count().clamp(1, all))
    }

    /// Returns the endpoints, as given.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        &self.inner.names
    }

    /// Returns the client's TLS identity and trust settings, if it uses TLS.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        self.inner.config.tls.as_ref()
    }

    /// Returns a connection to a member that answers and has a leader. Use the connection for gRPC services that this
    /// client has no methods for.
    ///
    /// # Errors
    /// Fails if no such member is found within the request timeout.
    pub async fn reach(&self) -> Result<Channel> {
        match self.call(Kind::Read, status).await {
            Err(error @ (Error::NoEndpoint { .. } | Error::Timeout(_))) => Err(error),
            // Any other error still shows that a member answered.
            _ => Ok(self.channel()),
        }
    }

    /// Returns a connection to a member that responds, even if that member has no leader. Use the connection for local
    /// operations such as a snapshot.
    ///
    /// # Errors
    /// Fails if no member responds within the request timeout.
    pub async fn reach_any(&self) -> Result<Channel> {
        match self.call(Kind::Local, status).await {
            Err(error @ (Error::NoEndpoint { .. } | Error::Timeout(_))) => Err(error),
            _ => Ok(self.channel()),
        }
    }

    /// Returns the connection to the current endpoint, which may be unreachable. See [`Client::pinned`].
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.current().1
    }

    /// Returns the failover counter and the connection to the current endpoint. If a call on that connection fails,
    /// pass the counter to [`Client::move_on_from`].
    pub(crate) fn current(&self) -> (usize, Channel) {
        let turn = self.inner.current.load(Ordering::Relaxed);
        (turn, self.inner.channels[turn % self.endpoints_in_use()].clone())
    }

    pub(crate) fn interruptions(&self) -> &Interruptions {
        &self.inner.interruptions
    }

    /// Returns how long a request may take at present. [`Client::allow_requests`] changes that.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        let allowed = Duration::from_millis(self.inner.allowed_ms.load(Ordering::Relaxed));
        self.inner.config.request_timeout.max(allowed)
    }

    /// Allows each later request of this client and its clones to take `timeout`, if that is longer than the configured
    /// request timeout.
    pub fn allow_requests(&self, timeout: Duration) {
        self.inner.allowed_ms.store(timeout.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn retries(&self) -> &RetryQueue {
        &self.inner.retries
    }

    /// Switches to the next endpoint.
    pub(crate) fn move_on(&self) {
        if self.inner.prefers_first.borrow().is_none() {
            self.inner.current.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Switches to the next endpoint. `turn` is the failover counter as the caller last saw it. If another caller has
    /// already switched, this call does nothing. Without that check, three simultaneous failures would cycle through
    /// three endpoints and return to the failed endpoint.
    pub(crate) fn move_on_from(&self, turn: usize) {
        if self.inner.prefers_first.borrow().is_none() {
            let _ = self.inner.current.compare_exchange(turn, turn + 1, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Makes the client stay with the first endpoint, even during elections. The client then fails over only if that
    /// endpoint is unreachable, a call runs out of time, or another endpoint responds first to a retried lease renewal.
    ///
    /// Use this when the first endpoint is the local member. Failing over during an election would be pointless then,
    /// because the next endpoint may be the leader that has failed. Watches that were opened at other endpoints
    /// move to the first endpoint after a while.
    pub fn prefer_first(&self) {
        self.inner.prefers_first.send_if_modified(|since| {
            let is_new = since.is_none();
            since.get_or_insert_with(Instant::now);
            is_new
        });
        self.inner.current.store(0, Ordering::Relaxed);
    }

    /// Waits until a stream that was opened at the failover counter value `turn` should move to the preferred endpoint.
    /// Its own connection would otherwise stay open, and need a ping every two seconds. Cancel safe.
    pub(crate) async fn until_other_is_preferred(&self, turn: usize) {
        if turn.is_multiple_of(self.endpoints_in_use()) {
            return std::future::pending().await;
        }
        let mut preference = self.inner.prefers_first.subscribe();
        loop {
            let since = *preference.borrow_and_update();
            // `self` holds the sender, so the channel cannot close.
            match since {
                None => drop(preference.changed().await),
                Some(since) => {
                    if tokio::time::timeout_at(since + SETTLED, preference.changed()).await.is_err() {
                        // A caller that failed over just before the preference was set may have moved the counter.
                        return self.inner.current.store(0, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    /// Switches to the endpoint that the failover counter value `turn` selects. Call this when that endpoint has
    /// responded and the current endpoint has not.
    pub(crate) fn move_to(&self, turn: usize) {
        self.prefer_none();
        self.inner.current.store(turn, Ordering::Relaxed);
    }

    fn prefer_none(&self) {
        self.inner.prefers_first.send_if_modified(|since| since.take().is_some());
    }

    /// Sends a call, failing over to other endpoints until the request timeout.
    pub(crate) async fn call<T, F>(&self, kind: Kind, mut send: impl FnMut(Channel) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        let limit = self.request_timeout();
        let end = Instant::now() + limit;
        let mut failed = 0_usize;
        let mut own_pauses = retry::PAUSES;
        let mut has_new_token = false;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let (turn, channel) = self.current();
            let channel = if kind == Kind::Local { channel } else { channel.needing_a_leader() };
            let status = match tokio::time::timeout(left, send(channel)).await {
                Ok(Ok(response)) => {
                    if kind != Kind::Local {
                        self.retries().succeed();
                    }
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => status,
                Err(_) => {
                    self.prefer_none();
                    self.move_on_from(turn);
                    return Err(Error::Timeout(limit));
                }
            };
            let is_stale = ErrorKind::of(&status).is_some_and(|kind| STALE_TOKEN.contains(&kind));
            if is_stale && !has_new_token {
                let channel = self.channel().needing_a_leader();
                match tokio::time::timeout_at(end, login::renew(&channel)).await {
                    Ok(Ok(true)) => {
                        has_new_token = true;
                        continue;
                    }
                    Ok(Ok(false)) => return Err(status.into()),
                    Ok(Err(failure)) if worth_another_try(Kind::Read, &failure) => {}
                    Ok(Err(failure)) => return Err(failure.into()),
                    Err(_) => return Err(Error::Timeout(limit)),
                }
            } else if !worth_another_try(kind, &status) {
                return Err(status.into());
            }
            if never_sent(&status) {
                self.prefer_none();
            }
            self.move_on_from(turn);
            failed += 1;
            let pause = async {
                // While the first endpoint is preferred, each attempt goes to that endpoint.
                let round =
                    if self.inner.prefers_first.borrow().is_some() { 1 } else { self.endpoints_in_use() };
                match kind {
                    _ if !failed.is_multiple_of(round) => {}
                    Kind::Local | Kind::Renewal => tokio::time::sleep(own_pauses.pause()).await,
                    Kind::Read | Kind::Write => self.retries().turn().await,
                }
            };
            // The last attempt needs some time too, or its error would be lost behind a timeout.
            let last_attempt = end - limit.min(Duration::from_secs(1)) / 10;
            if tokio::time::timeout_at(last_attempt, pause).await.is_err() || Instant::now() >= last_attempt {
                self.prefer_none();
                return Err(Error::NoEndpoint {
                    tried: self.inner.names[..self.endpoints_in_use()].join(", "),
                    last: with_causes(&status),
                });
            }
        }
    }

    pub(crate) fn kv(channel: Channel) -> KvClient<Channel> {
        KvClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE)
    }

    pub(crate) fn leases(channel: Channel) -> LeaseClient<Channel> {
        LeaseClient::new(channel)
    }

    /// Sends an arbitrary range request.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let kind = if request.serializable { Kind::Local } else { Kind::Read };
        self.call(kind, |channel| {
            let request = request.clone();
            async move { Self::kv(channel).range(request).await }
        })
        .await
    }

    /// Reads one key with a linearizable read.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>> {
        let request = RangeRequest { key: key.into(), ..Default::default() };
        Ok(self.range(request).await?.kvs.pop())
    }

    /// Reads all keys with a prefix, in key order. The response's header has the revision from which to continue with a
    /// watch.
    pub async fn get_prefix(&self, prefix: impl Into<Bytes>) -> Result<RangeResponse> {
        let key = prefix.into();
        self.range(RangeRequest { range_end: prefix_end(&key), key, ..Default::default() }).await
    }

    /// Sends an arbitrary put request.
    pub async fn put_with(&self, request: PutRequest) -> Result<PutResponse> {
        self.call(Kind::Write, |channel| {
            let request = request.clone();
            async move { Self::kv(channel).put(request).await }
        })
        .await
    }

    /// Sets a key and returns the revision.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64> {
        self.put_leased(key, value, 0).await
    }

    /// Sets a key that is deleted when the lease ends, and returns the revision.
    pub async fn put_leased(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: i64,
    ) -> Result<i64> {
        let request = PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() };
        Ok(self.put_with(request).await?.header.unwrap_or_default().revision)
    }

    /// Sends an arbitrary delete request.
    pub async fn delete_with(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        self.call(Kind::Write, |channel| {
            let request = request.clone();
            async move { Self::kv(channel).delete_range(request).await }
        })
        .await
    }

    /// Deletes a key and returns the number of deleted keys (0 or 1).
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<i64> {
        Ok(self.delete_with(DeleteRangeRequest { key: key.into(), ..Default::default() }).await?.deleted)
    }

    /// Deletes all keys with a prefix and returns their number.
    pub async fn delete_prefix(&self, prefix: impl Into<Bytes>) -> Result<i64> {
        let key = prefix.into();
        let request = DeleteRangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
        Ok(self.delete_with(request).await?.deleted)
    }

    /// Runs a transaction.
    pub async fn txn(&self, txn: Txn) -> Result<TxnResponse> {
        self.call(if txn.only_reads() { Kind::Read } else { Kind::Write }, |channel| {
            let request = txn.request.clone();
            async move { Self::kv(channel).txn(request).await }
        })
        .await
    }

    /// Compacts the history before `revision`.
    pub async fn compact(&self, revision: i64, physical: bool) -> Result<()> {
        let request = pb::CompactionRequest { revision, physical };
        self.call(Kind::Write, |channel| async move { Self::kv(channel).compact(request).await }).await?;
        Ok(())
    }

    /// Returns the cluster's members.
    pub async fn members(&self) -> Result<Vec<pb::Member>> {
        let list = |channel| async move {
            let request = pb::MemberListRequest { linearizable: true };
            pb::cluster_client::ClusterClient::new(channel).member_list(request).await
        };
        Ok(self.call(Kind::Read, list).await?.members)
    }

    /// Returns the status of the member at the current endpoint. See [`Client::pinned`].
    pub async fn status(&self) -> Result<pb::StatusResponse> {
        self.call(Kind::Local, status).await
    }
}

async fn status(channel: Channel) -> std::result::Result<Response<pb::StatusResponse>, Status> {
    pb::maintenance_client::MaintenanceClient::new(channel).status(pb::StatusRequest {}).await
}

fn worth_another_try(kind: Kind, status: &Status) -> bool {
    if never_sent(status) {
        return true;
    }
    match (kind, ErrorKind::of(status)) {
        // The server refused before it proposed anything.
        (_, Some(ErrorKind::NoLeader | ErrorKind::NotLeader | ErrorKind::NotSupportedForLearner)) => true,
        (Kind::Write, _) => false,
        (_, Some(kind)) => kind.code() == Code::Unavailable,
        (_, None) => {
            matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal)
        }
    }
}

/// Returns whether a call failed before any part of it was sent, so that it is safe to retry.
#[must_use]
pub fn never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<Unreachable>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns a failed call's message with its causes, because "transport error" alone is of no help.
pub(crate) fn with_causes(status: &Status) -> String {
    add_causes(status.message().to_owned(), status)
}

/// Appends each cause of `error` that `text` does not contain yet.
pub(crate) fn add_causes(mut text: String, error: &dyn std::error::Error) -> String {
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.contains(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}
