//! The checks that every call must pass before it reaches a service. A learner serves only a few calls. A client may
//! require a leader, and its streams then end when the member has been without a leader for too long.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use kv_api::ErrorKind;
use tokio::{sync::watch, time::Instant};
use tonic::Status;

use crate::Core;

/// The metadata key with which a client requires a member that has a leader.
const REQUIRES: &str = "hasleader";
/// The methods that a learner serves. Of range requests, it serves only serializable ones.
const FOR_LEARNERS: [&str; 3] =
    ["/etcdserverpb.Maintenance/Status", "/etcdserverpb.Maintenance/Snapshot", "/etcdserverpb.KV/Range"];
/// The number of election timeouts without a leader after which streams end. Streams do not end at once, because they
/// are expensive to reopen.
const MAX_ELECTIONS: u32 = 3;
/// The number of election timeouts after startup during which a login waits for a leader.
const FIRST_ELECTIONS: u32 = 10;
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Signals when the member has been without a leader for too long.
pub(crate) struct Leaderless {
    times: watch::Sender<u64>,
    /// The number of times that a full disk has stalled this member for too long.
    stalls: watch::Sender<u64>,
    started: Instant,
}

impl Default for Leaderless {
    fn default() -> Self {
        Self { times: watch::Sender::new(0), stalls: watch::Sender::new(0), started: Instant::now() }
    }
}

impl Leaderless {
    /// Wraps a body so that it ends when the member has been without a leader for too long.
    pub(super) fn bind_to_leader<B>(&self, body: B) -> LeaderBound<B> {
        LeaderBound::new(body, self.times.subscribe(), ErrorKind::NoLeader)
    }

    /// Wraps a body so that it ends when a full disk has stalled this member for too long. This makes clients fail over
    /// to another member. etcd gets the same effect by exiting when its disk is full.
    pub(super) fn bind_to_disk<B>(&self, body: B) -> LeaderBound<B> {
        LeaderBound::new(body, self.stalls.subscribe(), ErrorKind::Unhealthy)
    }
}

/// Delays a login until a newly started member has a leader, instead of rejecting it. etcd's client does not expect
/// such a rejection, because etcd serves nothing before it has a leader. The client would treat the rejection as final,
/// and end the watch that it was resuming.
pub(super) async fn delay_early_login(core: &Core, path: &str) {
    if path != "/etcdserverpb.Auth/Authenticate" {
        return;
    }
    wait_for_leader(core, core.leaderless.started + core.config.election * FIRST_ELECTIONS).await;
}

/// Catches up with the cluster before a snapshot is taken, because a backup must hold every acknowledged write. If this
/// member has no leader, the backup proceeds from its local state, because that may be the only copy left.
pub(super) async fn catch_up_for_backup(core: &Core) -> Result<(), Status> {
    wait_for_leader(core, core.leaderless.started + core.config.election * 2).await;
    if core.node.has_leader() && core.node.linearizable().await.is_err() && core.node.has_leader() {
        return Err(Status::failed_precondition(
            "this member is behind the others: save the snapshot of another, or try again later",
        ));
    }
    Ok(())
}

async fn wait_for_leader(core: &Core, deadline: Instant) {
    while !core.node.has_leader() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Rejects calls that this member must not serve now. Returns whether the client requires a leader.
pub(super) fn check(core: &Core, path: &str, headers: &HeaderMap) -> Result<bool, ErrorKind> {
    if !FOR_LEARNERS.contains(&path) && core.is_learner() {
        return Err(ErrorKind::NotSupportedForLearner);
    }
    let wants = headers.get(REQUIRES).is_some_and(|value| value == "true");
    if wants && !follows_leader(core) { Err(ErrorKind::NoLeader) } else { Ok(wants) }
}

/// Returns whether the caller is etcd's own client in version 3.4 or 3.5, which expects the status codes of etcd 3.5.
pub(super) fn has_codes_of_3_5(request: &HeaderMap) -> bool {
    request.get("client-api-version").is_some_and(|version| version == "3.4" || version == "3.5")
}

/// If the response is a learner's rejection, changes its status code to `Unavailable`, as in etcd 3.5. etcd's client
/// fails over to another member only if it gets the code that its own release of etcd uses.
pub(super) fn refuse_as_learner_of_3_5(response: &mut HeaderMap) {
    if Status::from_header_map(response)
        .is_some_and(|it| ErrorKind::of(&it) == Some(ErrorKind::NotSupportedForLearner))
    {
        response.insert("grpc-status", (tonic::Code::Unavailable as i32).into());
    }
}

/// Returns whether this member has a leader and can store the leader's entries. If the member cannot store entries, its
/// data goes stale just as if it had no leader.
fn follows_leader(core: &Core) -> bool {
    core.node.has_leader() && !core.node.is_stalled()
}

/// Periodically checks that the member has a leader, and logs an error if writes stop reaching the disk. This task runs
/// for as long as the member does.
pub(crate) async fn watch_leader(core: Arc<Core>) {
    let mut pace = kv_raft::Pace::new(&core.node);
    let mut without = 0;
    let mut is_reported = false;
    let mut checked = (0, Instant::now());
    loop {
        pace.next_turn(core.config.election.max(Duration::from_millis(10)), core.node.leads_alone()).await;
        // The check reads two directories, so an idle member makes it less often.
        let last_index = core.node.status().last_index;
        if last_index != checked.0 || checked.1.elapsed() >= IDLE_CHECK_INTERVAL || core.node.leads_alone() {
            checked = (last_index, Instant::now());
            let problem = core.sync_problem();
            if let Some(problem) = &problem
                && !is_reported
            {
                tracing::error!("{problem}");
            }
            is_reported = problem.is_some();
        }
        without = if follows_leader(&core) { 0 } else { without + 1 };
        if without >= MAX_ELECTIONS {
            core.leaderless.times.send_modify(|times| *times += 1);
            if core.node.is_stalled() {
                core.leaderless.stalls.send_modify(|times| *times += 1);
            }
        }
    }
}

/// A response body that ends with an error when the member has been without a leader for too long.
pub(super) struct LeaderBound<B> {
    body: B,
    lost: Pin<Box<dyn Future<Output = ()> + Send>>,
    error: ErrorKind,
    ended: bool,
}

impl<B> LeaderBound<B> {
    fn new(body: B, mut lost: watch::Receiver<u64>, error: ErrorKind) -> Self {
        let lost = async move { drop(lost.changed().await) };
        Self { body, lost: Box::pin(lost), error, ended: false }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for LeaderBound<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if frame.is_pending() && self.lost.as_mut().poll(cx).is_ready() {
            self.ended = true;
            let mut trailers = HeaderMap::new();
            let status: Status = self.error.into();
            if status.add_header(&mut trailers).is_ok() {
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
            return Poll::Ready(None);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    #[tokio::test]
    async fn a_bound_stream_ends_when_the_leader_is_gone_for_long() {
        let silent = futures_util::stream::pending::<Result<Frame<Bytes>, std::convert::Infallible>>();
        let leaderless = Leaderless::default();
        let mut body = leaderless.bind_to_leader(StreamBody::new(silent));
        assert!(futures_util::FutureExt::now_or_never(body.frame()).is_none(), "it goes on");
        leaderless.times.send_modify(|times| *times += 1);
        let frame = body.frame().await.expect("an end").expect("no error");
        let trailers = frame.into_trailers().expect("a status");
        assert_eq!(trailers["grpc-status"], "14");
        assert!(body.frame().await.is_none());
    }

    #[tokio::test]
    async fn a_plain_watch_outlasts_the_leader_but_not_a_full_disk() {
        let silent = futures_util::stream::pending::<Result<Frame<Bytes>, std::convert::Infallible>>();
        let leaderless = Leaderless::default();
        let mut body = leaderless.bind_to_disk(StreamBody::new(silent));
        leaderless.times.send_modify(|times| *times += 1);
        assert!(futures_util::FutureExt::now_or_never(body.frame()).is_none(), "it goes on");
        leaderless.stalls.send_modify(|times| *times += 1);
        assert!(body.frame().await.expect("an end").expect("no error").is_trailers());
    }
}
