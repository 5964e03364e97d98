//! Grants and revokes leases. A [`LeaseKeeper`] renews a lease in the background until the keeper is dropped.

use std::{pin::pin, time::Duration};

use backoff::Backoff;
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use kv_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{Client, Error, Result, client::Kind, connect::Channel};

/// The minimum timeout of one renewal.
const LEAST: Duration = Duration::from_millis(500);
const RETRIES: Backoff = Backoff::from_millis(100, 200);

impl Client {
    /// Grants a lease with this `ttl`, rounded up to seconds. If `id` is 0, the cluster chooses the ID.
    pub async fn lease_grant(&self, ttl: Duration, id: i64) -> Result<LeaseGrantResponse> {
        let seconds = ttl.as_millis().div_ceil(1000).max(1) as i64;
        let request = LeaseGrantRequest { ttl: seconds, id };
        self.call(Kind::Write, |channel| async move { Self::leases(channel).lease_grant(request).await })
            .await
    }

    /// Revokes a lease and deletes its keys.
    pub async fn lease_revoke(&self, id: i64) -> Result<()> {
        let request = LeaseRevokeRequest { id };
        self.call(Kind::Write, |channel| async move { Self::leases(channel).lease_revoke(request).await })
            .await?;
        Ok(())
    }

    /// Returns a lease's remaining TTL, and its keys if `keys` is set. A TTL of -1 means that the lease no longer
    /// exists.
    pub async fn lease_time_to_live(&self, id: i64, keys: bool) -> Result<LeaseTimeToLiveResponse> {
        let request = LeaseTimeToLiveRequest { id, keys };
        self.call(
            Kind::Read,
            |channel| async move { Self::leases(channel).lease_time_to_live(request).await },
        )
        .await
    }

    /// Renews a lease once. Returns the remaining seconds, or 0 if the lease is gone.
    pub async fn lease_keep_alive_once(&self, id: i64) -> Result<i64> {
        Ok(self.renew(id, None).await?.0)
    }

    /// Renews a lease, and returns its remaining seconds and the stream to use for the next renewal. If possible, it
    /// reuses `last`, the stream of the previous renewal, which is much cheaper for the member than a new call.
    async fn renew(&self, id: i64, last: Option<Renewals>) -> Result<(i64, Renewals)> {
        let request = LeaseKeepAliveRequest { id };
        if let Some(mut stream) = last.filter(|stream| stream.turn == self.current().0)
            && stream.requests.try_send(request).is_ok()
            && let Ok(Ok(Some(reply))) =
                tokio::time::timeout(self.request_timeout(), stream.replies.message()).await
        {
            return Ok((reply.ttl, stream));
        }
        let open = |channel| async move {
            Renewals::open(channel, self.current().0, id).await.map(tonic::Response::new)
        };
        self.call(Kind::Renewal, open).await
    }

    /// Tries to renew a lease at the other endpoints, and switches to the first endpoint that responds. The attempts
    /// start at intervals within `limit`, and overlap. If no endpoint responds, the future never completes.
    ///
    /// The attempts overlap because one broken link can stall both the caller's local member and the leader. If the
    /// client waited for each of them to time out, the lease would expire first.
    async fn renew_at_other_members(&self, id: i64, limit: Duration) -> (i64, Renewals) {
        let current = self.current().0;
        let count = self.endpoints_in_use();
        let spacing = limit / (count as u32 + 1);
        let attempt = |distance: usize| async move {
            tokio::time::sleep(spacing * distance as u32).await;
            let turn = current + distance;
            Renewals::open(self.pinned(turn).channel().needing_a_leader(), turn, id).await
        };
        let mut attempts: FuturesUnordered<_> = (1..count).map(attempt).collect();
        while let Some(outcome) = attempts.next().await {
            if let Ok((ttl, stream)) = outcome {
                self.move_to(stream.turn);
                return (ttl, stream);
            }
        }
        std::future::pending().await
    }

    /// Renews a lease once like [`Client::lease_keep_alive_once`], and returns the whole response.
    pub async fn lease_renew(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let renew = |channel| async move {
            let request = tokio_stream::once(LeaseKeepAliveRequest { id });
            let mut replies = Self::leases(channel).lease_keep_alive(request).await?.into_inner();
            Ok(tonic::Response::new(replies.message().await?.unwrap_or_default()))
        };
        self.call(Kind::Read, renew).await
    }

    /// Grants a lease and keeps it alive from now on.
    ///
    /// # Errors
    /// Fails if the lease cannot be granted.
    pub async fn lease(&self, ttl: Duration) -> Result<LeaseKeeper> {
        let granted = self.lease_grant(ttl, 0).await?;
        Ok(self.keep_alive(granted.id, Duration::from_secs(granted.ttl.max(1) as u64)))
    }

    /// Keeps an existing lease alive, renewing it four times per TTL.
    #[must_use]
    pub fn keep_alive(&self, id: i64, ttl: Duration) -> LeaseKeeper {
        let (lost, is_lost) = watch::channel(false);
        let (renewed, history) = watch::channel(History::new(ttl, Instant::now()));
        let client = self.clone();
        let task = tokio::spawn(async move {
            renew_until_lost(&client, id, ttl, &renewed).await;
            let _ = lost.send(true);
        });
        LeaseKeeper { id, client: self.clone(), is_lost, history, task }
    }
}

/// An open stream of renewals.
struct Renewals {
    /// The failover counter of the stream's endpoint. See [`Client::current`].
    turn: usize,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    replies: Streaming<LeaseKeepAliveResponse>,
}

impl Renewals {
    /// Opens a stream and sends the first renewal. Returns the lease's remaining seconds and the stream.
    async fn open(channel: Channel, turn: usize, id: i64) -> std::result::Result<(i64, Self), Status> {
        let (requests, queue) = mpsc::channel(1);
        requests.try_send(LeaseKeepAliveRequest { id }).expect("a new channel has room");
        let mut replies =
            Client::leases(channel).lease_keep_alive(ReceiverStream::new(queue)).await?.into_inner();
        let reply = replies.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        Ok((reply.ttl, Self { turn, requests, replies }))
    }
}

/// Keeps a lease alive. After the keeper is dropped, the lease expires when its TTL runs out.
pub struct LeaseKeeper {
    id: i64,
    client: Client,
    is_lost: watch::Receiver<bool>,
    history: watch::Receiver<History>,
    task: JoinHandle<()>,
}

/// How regularly a lease has been renewed.
#[derive(Clone, Copy)]
struct History {
    /// The longest time between two renewals that is not an interruption.
    longest_gap: Duration,
    renewed_at: Instant,
    steady_since: Instant,
}

impl History {
    /// A lease expires only if its holder is cut off for three quarters of the TTL, so a shorter gap counts here.
    fn new(ttl: Duration, now: Instant) -> Self {
        Self { longest_gap: ttl * 3 / 5, renewed_at: now, steady_since: now }
    }

    fn renew(&mut self, now: Instant) {
        self.steady_since = self.steady_since(now);
        self.renewed_at = now;
    }

    fn steady_since(&self, now: Instant) -> Instant {
        if now - self.renewed_at > self.longest_gap { now } else { self.steady_since }
    }
}

impl LeaseKeeper {
    /// Returns the lease's id.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns whether the lease is known to be gone, or could not be renewed for its whole TTL.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        *self.is_lost.borrow()
    }

    /// Returns the time since which the lease has been renewed without a long delay. No outage of the store since then
    /// was long enough to end another lease of the same TTL.
    #[must_use]
    pub fn steady_since(&self) -> Instant {
        self.history.borrow().steady_since(Instant::now())
    }

    /// Waits until the lease is lost.
    pub async fn lost(&self) -> Error {
        let _ = self.is_lost.clone().wait_for(|lost| *lost).await;
        Error::LeaseLost(self.id)
    }

    /// Revokes the lease and deletes its keys.
    pub async fn revoke(self) -> Result<()> {
        self.task.abort();
        self.client.lease_revoke(self.id).await
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the time of the next renewal, which is the first multiple of `pause` after the `last` renewal. Both times
/// count from the client's creation.
///
/// Because of this rounding, a client renews all leases with the same TTL together. The client and the members then
/// wake up only once for those leases.
fn next_renewal(last: Duration, pause: Duration) -> Duration {
    let since_multiple = last.as_nanos().checked_rem(pause.as_nanos()).unwrap_or_default();
    last + pause - Duration::from_nanos(since_multiple as u64)
}

async fn renew_until_lost(client: &Client, id: i64, ttl: Duration, history: &watch::Sender<History>) {
    let mut renewed_at = Instant::now();
    let mut valid_until = renewed_at + ttl;
    let mut stream = None;
    let pause = ttl / 4;
    let epoch = client.created_at();
    loop {
        tokio::time::sleep_until(epoch + next_renewal(renewed_at.duration_since(epoch), pause)).await;
        let renewal = renew_before(client, id, stream.take(), pause.max(LEAST), valid_until).await;
        let Some((sent, (seconds @ 1.., open))) = renewal else { return };
        history.send_modify(|history| history.renew(Instant::now()));
        stream = Some(open);
        renewed_at = sent;
        valid_until = sent + Duration::from_secs(seconds as u64);
    }
}

/// Renews a lease. Returns the first response and the time at which its request was sent, or `None` if no response
/// arrives by the `deadline`.
///
/// After `limit` without a reply, other endpoints are tried. The first request stays open meanwhile, because its
/// endpoint may only be slow, and a new stream would be slower still.
async fn renew_before(
    client: &Client,
    id: i64,
    stream: Option<Renewals>,
    limit: Duration,
    deadline: Instant,
) -> Option<(Instant, (i64, Renewals))> {
    let first_sent = Instant::now();
    let mut first = pin!(client.renew(id, stream).fuse());
    let mut sent = first_sent;
    let mut retries = RETRIES;
    let mut outcome = tokio::time::timeout(limit, &mut first).await;
    loop {
        match outcome {
            Ok(Ok(answer)) => return Some((sent, answer)),
            Ok(Err(error)) => tracing::debug!(%error, lease = id, "lease not renewed, trying again"),
            Err(_) => {
                tracing::debug!(lease = id, "lease not renewed in time, trying elsewhere");
                client.move_on();
            }
        }
        if Instant::now() >= deadline {
            return None;
        }
        tokio::time::sleep(retries.pause()).await;
        sent = Instant::now();
        outcome = tokio::select! {
            biased;
            Ok(answer) = &mut first => return Some((first_sent, answer)),
            outcome = tokio::time::timeout(limit, client.renew(id, None)) => outcome,
            answer = client.renew_at_other_members(id, limit) => Ok(Ok(answer)),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_coincide_and_are_at_most_one_pause_apart() {
        let next = |last| next_renewal(Duration::from_millis(last), Duration::from_millis(1250)).as_millis();
        assert_eq!([0, 400, 1249, 1250, 1251, 4000].map(next), [1250, 1250, 1250, 2500, 2500, 5000]);
    }

    #[test]
    fn a_gap_that_could_have_ended_another_lease_is_noticed_while_it_lasts_and_afterwards() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut history = History::new(Duration::from_secs(5), start);
        history.renew(at(1250));
        history.renew(at(4000));
        assert_eq!(history.steady_since(at(5000)), start);
        assert_eq!(history.steady_since(at(7750)), at(7750));
        history.renew(at(8000));
        history.renew(at(9000));
        assert_eq!(history.steady_since(at(10_000)), at(8000));
    }
}
