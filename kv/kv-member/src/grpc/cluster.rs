//! The Cluster service. It changes the members table; the consensus layer follows it.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    etcdserverpb::{
        Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
        MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
        MemberUpdateRequest, MemberUpdateResponse, ResponseHeader, cluster_server,
    },
    internal::op,
};
use kv_raft::{Kind, Node, is_quorum};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

use super::storage;
use crate::{Core, callers::Credentials, metrics::Peers};

/// The interval between checks of whether unresponsive members have recovered.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a member waits for a requested membership change to be applied locally, before it responds with the member
/// list.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

pub struct Members(pub Arc<Core>);

impl Core {
    /// Waits until the others can do without the vote of the removed member `id`, or for ten election timeouts. Raft's
    /// voters change only after the removal, and that change still needs the member's vote.
    pub async fn await_dismissal(&self, id: u64) {
        let node = &self.node;
        let wait = async {
            while id != node.id() && node.replicates_to(id) {
                sleep(RETRY_DELAY).await;
            }
            // A removed member need not receive the last change. It learns of it when the leader refuses a read.
            while id == node.id() && node.votes() && !self.peers.is_dismissed.load(Ordering::Relaxed) {
                drop(timeout(self.config.election / 2, node.linearizable()).await);
                sleep(RETRY_DELAY).await;
            }
        };
        if timeout(self.config.election * 10, wait).await.is_err() {
            tracing::warn!(member = format!("{id:x}"), "the removed member may still be a voter");
        }
    }
}

impl Members {
    fn core(&self) -> &Arc<Core> {
        &self.0
    }

    /// Returns a response header without a revision, as etcd's Cluster service does.
    fn header(&self) -> Option<ResponseHeader> {
        Some(self.core().header(0))
    }

    fn list(&self) -> Result<Vec<Member>, Status> {
        self.core().node.view().members().map_err(storage)
    }

    /// Lists the members after a membership change. First waits briefly for this member to apply the change.
    async fn list_after(&self) -> Result<Vec<Member>, Status> {
        // Without a quorum this member cannot catch up. It then returns the list that it has.
        let _ = timeout(HEARD_WITHIN, self.core().view(false)).await;
        self.list()
    }

    /// Checks that a quorum of the remaining voters has started. A member counts as started once it has published its
    /// name.
    fn check_removal(&self, after: &[Member], removing: &Member) -> Result<(), Status> {
        if !self.core().config.strict_reconfig {
            return Ok(());
        }
        let voters: Vec<&Member> = after.iter().filter(|member| !member.is_learner).collect();
        let started = voters.iter().filter(|member| !member.name.is_empty()).count();
        // Removing a learner, or a member that never started, cannot endanger the quorum.
        let harmless = removing.name.is_empty() || removing.is_learner;
        if !is_quorum(started, voters.len()) && !harmless {
            Err(ErrorKind::MemberNotEnoughStarted.into())
        } else {
            Ok(())
        }
    }

    /// Checks that the cluster can safely add a voter that has not started yet. The started voters must remain a
    /// quorum, and the leader must reach them all. As an exception, a cluster of one member may add a second member, so
    /// that it can grow or be restored.
    async fn check_addition(&self, before: &[Member]) -> Result<(), Status> {
        if !self.core().config.strict_reconfig {
            return Ok(());
        }
        let voters: Vec<&Member> = before.iter().filter(|member| !member.is_learner).collect();
        let started = voters.iter().filter(|member| !member.name.is_empty()).count();
        let after = voters.len() + 1;
        if !is_quorum(started, after) && (started, after) != (1, 2) {
            return Err(ErrorKind::MemberNotEnoughStarted.into());
        }
        // A new leader has yet to hear from the others.
        let deadline = Instant::now() + self.core().config.election * 2;
        loop {
            let away = self.away().await?;
            let missing = voters.iter().filter(|member| away.contains(&member.id)).collect::<Vec<_>>();
            if missing.is_empty() {
                return Ok(());
            }
            if missing.iter().any(|member| member.name.is_empty()) || Instant::now() >= deadline {
                return Err(ErrorKind::Unhealthy.into());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the members that the leader cannot reach.
    async fn away(&self) -> Result<Vec<u64>, Status> {
        let node = &self.core().node;
        if node.is_leader() {
            return Ok(away(node, &self.core().peers));
        }
        let reported = node.call_member(None, Kind::Membership, Bytes::new()).await?;
        let (ids, _) = reported.as_chunks::<8>();
        Ok(ids.iter().copied().map(u64::from_be_bytes).collect())
    }

    /// Checks that the leader can still reach a quorum of the voters after the member `id` is removed. Removing an
    /// unreachable member never harms the quorum.
    async fn check_quorum_without(&self, id: u64, voters: &[Member]) -> Result<(), Status> {
        if !self.core().config.strict_reconfig {
            return Ok(());
        }
        let gone = self.away().await?;
        let left = voters.iter().filter(|member| member.id != id && !gone.contains(&member.id)).count();
        if gone.contains(&id) || is_quorum(left, voters.len() - 1) {
            Ok(())
        } else {
            Err(ErrorKind::Unhealthy.into())
        }
    }
}

fn check_urls(urls: &[String]) -> Result<(), Status> {
    let good = |url: &String| {
        url.split_once("://").is_some_and(|(scheme, rest)| {
            matches!(scheme, "http" | "https" | "unix" | "unixs")
                && rest
                    .rsplit_once(':')
                    .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        })
    };
    if !urls.is_empty() && urls.iter().all(good) { Ok(()) } else { Err(ErrorKind::MemberBadUrls.into()) }
}

/// Returns whether a learner may be promoted. As in etcd, the learner must have replicated at least 90% of the leader's
/// log.
fn is_ready(node: &Node, id: u64) -> bool {
    let status = node.status();
    let matched = status.matched.get(&id).copied().unwrap_or(0);
    matched as f64 >= 0.9 * status.last_index as f64
}

/// Returns the members that this leader cannot reach, because they have long been silent or a call to them has failed.
fn away(node: &Node, peers: &Peers) -> Vec<u64> {
    let mut away = node.out_of_touch();
    away.extend(peers.lost());
    away
}

/// Answers another member's query to the leader. If `payload` holds a learner's ID, checks that the learner is ready
/// for promotion. If `payload` is empty, returns the IDs of the members that the leader cannot reach.
pub(crate) fn answer_about(node: &Node, peers: &Peers, payload: &[u8]) -> Result<Bytes, String> {
    if !node.is_leader() {
        return Err(ErrorKind::NotLeader.name().to_owned());
    }
    if payload.is_empty() {
        return Ok(away(node, peers).iter().flat_map(|id| id.to_be_bytes()).collect());
    }
    let id = u64::from_be_bytes(payload.try_into().map_err(|_| "not a member")?);
    if is_ready(node, id) {
        Ok(Bytes::new())
    } else {
        Err(ErrorKind::MemberLearnerNotReady.name().to_owned())
    }
}

#[tonic::async_trait]
impl cluster_server::Cluster for Members {
    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        self.core().root(&Credentials::by(&request)).await?;
        let MemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        check_urls(&peer_ur_ls)?;
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let nonce = now.as_nanos() as u64 ^ rand::random::<u64>();
        let id = kv_bootstrap::member_id(&peer_ur_ls, &self.core().config.token, Some(nonce));
        let member = Member { id, peer_ur_ls, is_learner, ..Default::default() };
        let before = self.list()?;
        if before.iter().any(|other| other.peer_ur_ls.iter().any(|url| member.peer_ur_ls.contains(url))) {
            return Err(ErrorKind::PeerUrlExist.into());
        }
        if is_learner
            && before.iter().filter(|other| other.is_learner).count()
                >= self.core().config.tuning.max_learners
        {
            return Err(ErrorKind::TooManyLearners.into());
        }
        if !is_learner {
            self.check_addition(&before).await?;
        }
        self.core().propose(op::Op::MemberSet(member.clone())).await?;
        Ok(Response::new(MemberAddResponse {
            header: self.header(),
            member: Some(member),
            members: self.list_after().await?,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.core().root(&Credentials::by(&request)).await?;
        let id = request.into_inner().id;
        let before = self.list()?;
        let gone = before.iter().find(|member| member.id == id).cloned().ok_or(ErrorKind::MemberNotFound)?;
        let after: Vec<Member> = before.iter().filter(|member| member.id != id).cloned().collect();
        self.check_removal(&after, &gone)?;
        if !gone.is_learner {
            let voters: Vec<Member> = before.into_iter().filter(|member| !member.is_learner).collect();
            self.check_quorum_without(id, &voters).await?;
        }
        self.core().propose(op::Op::MemberRemove(id)).await?;
        // The caller may stop the member next.
        self.core().await_dismissal(id).await;
        // A member that has removed itself can no longer catch up, and would exit while it tried.
        let members = if id == self.core().node.id() { after } else { self.list_after().await? };
        Ok(Response::new(MemberRemoveResponse { header: self.header(), members }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.core().root(&Credentials::by(&request)).await?;
        let request = request.into_inner();
        self.core().node.view().member(request.id).map_err(storage)?.ok_or(ErrorKind::MemberNotFound)?;
        check_urls(&request.peer_ur_ls)?;
        self.core().propose(op::Op::MemberUpdate(request)).await?;
        Ok(Response::new(MemberUpdateResponse { header: self.header(), members: self.list_after().await? }))
    }

    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        // No authentication is required, because clients list the members before they log in.
        if request.into_inner().linearizable {
            self.core().view(false).await?;
        }
        Ok(Response::new(MemberListResponse { header: self.header(), members: self.list()? }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.core().root(&Credentials::by(&request)).await?;
        let id = request.into_inner().id;
        let member = self.core().node.view().member(id).map_err(storage)?.ok_or(ErrorKind::MemberNotFound)?;
        if !member.is_learner {
            return Err(ErrorKind::MemberNotLearner.into());
        }
        if self.core().node.is_leader() {
            if !is_ready(&self.core().node, id) {
                return Err(ErrorKind::MemberLearnerNotReady.into());
            }
        } else {
            self.core()
                .node
                .call_member(None, Kind::Membership, Bytes::copy_from_slice(&id.to_be_bytes()))
                .await?;
        }
        self.core().propose(op::Op::MemberPromote(id)).await?;
        self.core().metrics.promotions.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(MemberPromoteResponse { header: self.header(), members: self.list_after().await? }))
    }
}
