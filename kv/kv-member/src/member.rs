//! Defines [`Core`], through which all requests read and write, and the member's background tasks.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use kv_api::{
    ErrorKind,
    etcdserverpb::{Member, ResponseHeader},
    internal::{Op, Reply, op, reply},
};
use kv_config::Config;
use kv_core::View;
use kv_raft::Node;
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    compactor, corruption,
    durability::Directories,
    grpc,
    hub::{self, HubHandle},
    lessor::Lessor,
    metrics::{Metrics, Peers},
    traces::Tracer,
    v2_stats::Stats,
};

/// The state of a running member, shared by all services.
pub struct Core {
    pub config: Config,
    pub cluster_id: u64,
    pub node: Node,
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) hub: HubHandle,
    pub metrics: Arc<Metrics>,
    pub(crate) tracer: Option<Tracer>,
    pub peers: Arc<Peers>,
    pub(crate) leaderless: grpc::guard::Leaderless,
    pub v2: Stats,
    /// Whether the `CORRUPT` alarm was raised at the last check.
    pub(crate) corrupt: AtomicBool,
    pub(crate) directories: Directories,
}

impl Core {
    /// Assembles the member from its parts, and spawns its background work into `tasks`.
    pub fn start(
        config: Config,
        cluster_id: u64,
        node: Node,
        lessor: Arc<Lessor>,
        tracer: Option<Tracer>,
        peers: Arc<Peers>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let (requests, hub_requests) = mpsc::channel(1024);
        let max_bytes = config.max_request_bytes + grpc::OVERHEAD;
        let metrics = Arc::new(Metrics::new(config.tuning.metrics == "extensive"));
        let every = config.progress_every;
        let reported = metrics.clone();
        tasks.spawn(hub::run(node.clone(), cluster_id, every, max_bytes, reported, hub_requests));
        let core = Arc::new(Self {
            directories: Directories::of(&config),
            config,
            cluster_id,
            node,
            lessor: lessor.clone(),
            hub: HubHandle { requests },
            metrics,
            tracer,
            peers,
            leaderless: grpc::guard::Leaderless::default(),
            v2: Stats::default(),
            corrupt: AtomicBool::new(false),
        });
        tasks.spawn(async move { lessor.run().await });
        tasks.spawn(compactor::run(core.clone()));
        tasks.spawn(corruption::run(core.clone()));
        tasks.spawn(publish(core.clone()));
        tasks.spawn(follow_leaders(core.clone()));
        tasks.spawn(grpc::guard::watch_leader(core.clone()));
        tasks.spawn(crate::space::run(core.clone()));
        core
    }

    /// Returns whether the member list marks this member as a learner. This may differ from its role in Raft, where a
    /// future voter may also start as a learner.
    pub fn is_learner(&self) -> bool {
        !self.node.votes() && {
            let known = self.node.view().member(self.node.id()).ok().flatten();
            known.is_some_and(|member| member.is_learner)
        }
    }

    /// Returns whether the members table has this member's name and client URLs.
    pub fn is_published(&self) -> bool {
        let known = self.node.view().member(self.node.id()).ok().flatten();
        known.is_some_and(|known| {
            known.name == self.config.name && known.client_ur_ls == self.config.advertise_client
        })
    }

    /// Returns the header of a reply at this revision.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        let raft_term = self.node.term();
        ResponseHeader { cluster_id: self.cluster_id, member_id: self.node.id(), revision, raft_term }
    }

    /// Returns the header of a reply about the state as it is now.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        Some(self.header(self.node.revision()))
    }

    /// Proposes an operation and returns its reply. A rejection is returned as an error.
    pub async fn propose(&self, op: op::Op) -> Result<reply::Reply, ErrorKind> {
        let started = std::time::Instant::now();
        let _pending = self.metrics.proposing();
        let op = Op { op: Some(op) };
        self.check_quota(&op).await?;
        let Reply { reply } = self.node.propose(op).await.inspect_err(|_| self.metrics.failed())?;
        let took = started.elapsed();
        self.metrics.proposed(took);
        let expected = self.config.tuning.warning_unary_request_duration;
        let is_slow = !expected.is_zero() && took > expected;
        if is_slow && self.metrics.may_warn() {
            tracing::warn!(?took, ?expected, "request took too long");
        }
        match reply {
            Some(reply::Reply::Error(name)) => Err(name.parse().unwrap_or(ErrorKind::Corrupt)),
            Some(reply) => Ok(reply),
            None => Err(ErrorKind::Corrupt),
        }
    }

    /// Returns a view for a read. The view is linearizable unless `serializable` is set.
    pub async fn view(&self, serializable: bool) -> Result<View, ErrorKind> {
        if serializable {
            return Ok(self.node.serializable().await);
        }
        self.node.linearizable().await.inspect_err(|why| self.metrics.could_not_read(*why))
    }
}

/// Publishes this member's name and client URLs, retrying until that succeeds.
async fn publish(core: Arc<Core>) {
    let reported = Member {
        id: core.node.id(),
        name: core.config.name.clone(),
        client_ur_ls: core.config.advertise_client.clone(),
        ..Default::default()
    };
    loop {
        if core.is_published() {
            let member = format!("{:x}", reported.id);
            let cluster = format!("{:x}", core.cluster_id);
            tracing::info!(
                member,
                cluster,
                name = reported.name,
                "published local member to cluster through raft"
            );
            return;
        }
        core.node.next_leader(None).await;
        let _ = core.propose(op::Op::MemberAttributes(reported.clone())).await;
        if !core.is_published() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Logs and counts the leaders this member sees.
async fn follow_leaders(core: Arc<Core>) {
    let mut last = None;
    while let Some(leader) = core.node.next_leader(last).await {
        last = Some(leader);
        tracing::info!("{leader:x} became leader at term {}", core.node.term());
        core.metrics.saw_new_leader();
        core.v2.leads(leader);
    }
}
