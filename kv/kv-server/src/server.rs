//! Assembles a member from its log, state, consensus layer, listeners and background tasks.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use kv_api::{ErrorKind, etcdserverpb::Member};
use kv_bootstrap::{BootstrapError, Identity, dial};
use kv_config::Config;
use kv_listener::ListenError;
use kv_member::{
    Core,
    callers::now_ms,
    corruption,
    lessor::Lessor,
    metrics::Peers,
    peer::{PeerService, Wire},
    traces::Tracer,
};
use kv_offline::FORMAT;
use kv_raft::{BoxFuture, LogStore, Machine, Mode, Node, StartError};
use kv_store::OpenError;
use kv_wal::{Wal, WalError};
use tokio::{sync::watch, task::JoinSet};

use crate::{
    http::{self, PeerPort},
    restore::RestoreError,
};

pub use readiness::notify_ready;

mod data_dir;
mod lost_data;
mod mlock;
mod readiness;
mod retained;
mod storage;
mod unsynced;

/// The message that [`Server::stopped`] returns for a removed member, which is not a failure.
pub const REMOVED: &str = "the member has been permanently removed from the cluster";
/// How often a member checks whether it has been removed from the cluster.
const REMOVED_EACH: Duration = Duration::from_millis(500);

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("could not prepare the data directory `{}`", .path.display())]
    DataDir {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the data in `{}` has format {found}, this version knows up to {FORMAT}: use a newer kvd", .path.display())]
    NewerFormat { path: PathBuf, found: String },
    #[error("another process uses the data directory `{}`", .0.display())]
    InUse(PathBuf),
    #[error(
        "`{}` holds the data of an etcd, which kvd does not read. Start that etcd, save a snapshot by \
         `etcdctl snapshot save FILE`, and start kvd with --initial-snapshot=FILE and an empty --data-dir",
        .0.display()
    )]
    Etcd(PathBuf),
    #[error("could not open the log")]
    Log(#[source] WalError),
    #[error("could not read the log")]
    LogContent(#[source] io::Error),
    #[error(transparent)]
    State(#[from] OpenError),
    #[error("could not read the state")]
    StateContent(#[source] io::Error),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("could not set up calls to other members")]
    Wire(#[source] kv_client::ConfigError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("could not bootstrap the cluster")]
    Found(#[source] io::Error),
    #[error(
        "{0:x} found data inconsistency with peers: remove this member and add it with an empty data directory"
    )]
    Inconsistent(u64),
    #[error(
        "could not store the keys of `kvctl migrate`; start again, or delete `member/migration` to drop them"
    )]
    Migration(#[source] io::Error),
    #[error(
        "detected disallowed custom content in v2store for stage --v2-deprecation=write-only: delete the v2 keys, \
         or keep them with --v2-deprecation=write-only-skip-check"
    )]
    V2Keys,
    #[error("--distributed-tracing-address is not HOST:PORT")]
    Tracing(#[source] kv_client::ConfigError),
}

/// A running member.
pub struct Server {
    core: Arc<Core>,
    tasks: Mutex<JoinSet<()>>,
    /// The reason why the other members reject this member, if they do.
    refused: watch::Receiver<Option<StopReason>>,
    _lock: std::fs::File,
}

/// A member that is joining its cluster. It does not vote or store replicated entries yet.
struct Entry {
    identity: Identity,
    dir: PathBuf,
    node: Node,
    lessor: Arc<Lessor>,
    answering: Arc<OnceLock<(Node, Arc<Lessor>)>>,
}

/// The reason why a member cannot continue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The member was removed from the cluster, which is not a failure.
    Removed,
    /// The member failed with this message.
    Failed(String),
}

impl StopReason {
    /// Returns the message for the log.
    pub fn message(&self) -> &str {
        match self {
            Self::Removed => REMOVED,
            Self::Failed(message) => message,
        }
    }
}

/// Stops this member when a peer reports that this member was removed. The report is needed after
/// `--force-new-cluster`: the dropped members never see the removal in their own logs, and may still form a quorum.
async fn stop_if_removed(wire: Arc<Wire>, node: Node, stop: watch::Sender<Option<StopReason>>) {
    wire.refused_as_removed().await;
    if !node.view().was_removed(node.id()).unwrap_or(false) {
        stop.send_replace(Some(StopReason::Removed));
    }
}

impl Entry {
    /// Starts the member's participation in the cluster.
    async fn begin(self) -> Result<(), ServerError> {
        kv_bootstrap::keep(&self.identity, &self.dir)?;
        if let Some(Err(error)) = self.dir.parent().map(kv_offline::seed::mark_imported) {
            tracing::warn!(%error, "could not mark the restored snapshot as imported");
        }
        let initial_members = self.identity.initial_members;
        if !initial_members.is_empty() {
            self.node.bootstrap(initial_members).await.map_err(ServerError::Found)?;
        }
        let _ = self.answering.set((self.node, self.lessor));
        Ok(())
    }
}

impl Server {
    /// Starts a member and returns when it serves.
    ///
    /// # Errors
    /// Fails if any component cannot start.
    pub async fn start(config: Config) -> Result<Self, ServerError> {
        Self::start_boxed(config).await
    }

    /// Boxes the startup future so that it is compiled in this crate, at the `opt-level` that Raft's tasks need. A
    /// plain `async fn` would be compiled in the crate that awaits it.
    #[inline(never)]
    fn start_boxed(config: Config) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(config: Config) -> Result<Self, ServerError> {
        let member_dir = config.data_dir.join("member");
        let lock = data_dir::prepare(&config.data_dir, &member_dir)?;
        let wal_dir = config.wal_dir.clone().unwrap_or_else(|| member_dir.join("wal"));
        let disk = storage::disk(&config.storage, &wal_dir)
            .map_err(|source| ServerError::DataDir { path: wal_dir.clone(), source })?;
        let wal = Wal::open(disk, kv_wal::Options::default()).map_err(ServerError::Log)?;
        let mut log = LogStore::open(wal, Mode::Thread).map_err(ServerError::LogContent)?;
        let state_dir = member_dir.join("state");
        if let Some(file) = &config.initial_snapshot {
            crate::restore::restore(file, &config.data_dir, &state_dir, config.snapshot_bump)?;
        }
        let (store, mut machine) = storage::open_state(&state_dir, &log)?;
        if storage::defragment(&config.storage, &*store, &machine.view())
            .map_err(ServerError::StateContent)?
        {
            machine = Machine::open(store).map_err(ServerError::StateContent)?;
        }

        if config.forbids_v2_keys
            && crate::migration::has_v2_keys(&machine.view()).map_err(ServerError::StateContent)?
        {
            return Err(ServerError::V2Keys);
        }

        let mut tasks = JoinSet::new();
        let tracer = Tracer::start(&config.tracing, &mut tasks).map_err(ServerError::Tracing)?;
        if config.storage.memory_mlock {
            tasks.spawn(mlock::run(state_dir.join("state.redb")));
        }
        let answering: Arc<OnceLock<(Node, Arc<Lessor>)>> = Arc::default();
        let is_new = log.is_empty();
        if is_new && !config.force_new_cluster {
            storage::refuse_lost_log(&machine.view(), &wal_dir)?;
        }
        let identity = kv_bootstrap::identify(&config, &member_dir, is_new).await?;
        let Identity { cluster_id, member_id, .. } = identity;
        lost_data::check_marker(&config, &member_dir, member_id)?;
        if config.tuning.initial_corrupt_check
            && corruption::suspects(&config, machine.view(), member_id).await.contains(&member_id)
        {
            return Err(ServerError::Inconsistent(member_id));
        }
        if config.force_new_cluster && !is_new {
            let ours = Member {
                id: member_id,
                name: config.name.clone(),
                peer_ur_ls: config.advertise_peer.clone(),
                ..Default::default()
            };
            log.keep_only_and_bump(&machine, ours, now_ms(), config.forced_bump)
                .await
                .map_err(ServerError::LogContent)?;
            tracing::warn!(
                "--force-new-cluster: this is the only member now; leave the flag out at the next start, and never \
                 start the others again with their old data"
            );
            if config.forced_bump == 0 {
                tracing::warn!(
                    "if the others were ahead, the revision goes back and watchers miss changes; --bump-revision=1000000000 \
                     makes them list again"
                );
            }
        }
        let peers = Arc::<Peers>::default();
        let starts_alone = is_new && lost_data::starts_alone(&config, &identity);
        if starts_alone {
            peers.lone_start.watch();
        }
        let answering_peers = PeerService {
            cluster_id,
            member_id,
            member: answering.clone(),
            peers: peers.clone(),
            read_timeout: config.tuning.raft_read_timeout(),
        };
        let peer_port = PeerPort::new(answering_peers, &config);
        kv_listener::listen_all(&config.listen_peer, &config.peer_tls, &peer_port, &mut tasks).await?;
        let (refuse, refused) = watch::channel(None);
        if starts_alone {
            lost_data::listen(&config, &peers, member_id).await?;
            let error = lost_data::error(&config, member_id);
            tasks.spawn(lost_data::stop_if_called(peers.clone(), member_dir.clone(), error, refuse.clone()));
        }
        let client = dial::to_peers(&config).map_err(ServerError::Wire)?;
        let wire = Wire::new(cluster_id, member_id, client, config.election, peers.clone());
        let wire = Arc::new(wire.with_hints(member_dir.join("hints.json")));
        let others = kv_bootstrap::peers::others(&config, &identity, &machine.view());
        let may_begin = !is_new
            || identity.joined
            || kv_bootstrap::peers::is_new(&config, &identity, &others, Duration::ZERO).await?;
        let node = Node::start(member_id, storage::options(&config), log, machine, wire.clone()).await?;
        node.tune(storage::tuning(&config));
        let lessor = Arc::new(Lessor::new(node.clone()));
        let entry =
            Entry { identity, dir: member_dir, node: node.clone(), lessor: lessor.clone(), answering };
        tasks.spawn(stop_if_removed(wire, node.clone(), refuse.clone()));
        if may_begin {
            entry.begin().await?;
        } else {
            let config = config.clone();
            tasks.spawn(async move {
                let outcome = async {
                    kv_bootstrap::peers::confirm(&config, &entry.identity, &others).await?;
                    entry.begin().await
                };
                if let Err(error) = outcome.await {
                    refuse.send_replace(Some(StopReason::Failed(error.to_string())));
                }
            });
        }
        let core = Core::start(config, cluster_id, node, lessor, tracer, peers, &mut tasks);
        peer_port.serve(core.clone());
        tasks.spawn(kv_v2::expire(core.clone()));
        if core.config.force_new_cluster && !is_new {
            // Wait until the forced changes are applied, so that no client sees the old member list or the revision
            // before the bump.
            while matches!(core.node.linearizable().await, Err(ErrorKind::Timeout)) {}
        }
        crate::migration::apply(&core).await.map_err(ServerError::Migration)?;
        let server = Self { core, tasks: Mutex::new(tasks), refused, _lock: lock };
        server.open_client_ports().await?;
        Ok(server)
    }

    async fn open_client_ports(&self) -> Result<(), ServerError> {
        let core = &self.core;
        let mut tasks = JoinSet::new();
        http::listen(core, &mut tasks).await?;
        tasks.spawn(readiness::report(core.clone()));
        let mut all = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        all.spawn(async move { while tasks.join_next().await.is_some() {} });
        Ok(())
    }

    /// Waits until the member cannot continue, and returns the reason as a message.
    pub async fn stopped(&self) -> String {
        self.stop_reason().await.message().to_owned()
    }

    /// Waits until the member cannot continue: its disk failed, it hit a bug, or it was removed.
    pub async fn stop_reason(&self) -> StopReason {
        let removed = async {
            let id = self.core.node.id();
            let mut pace = kv_raft::Pace::new(&self.core.node);
            while !self.core.node.view().was_removed(id).unwrap_or(false) {
                pace.next_turn(REMOVED_EACH, true).await;
            }
            self.core.await_dismissal(id).await;
            // Give the request that removed this member time for its response.
            tokio::time::sleep(Duration::from_secs(1)).await;
            StopReason::Removed
        };
        let mut refused = self.refused.clone();
        let refused = async {
            match refused.wait_for(Option::is_some).await.map(|reason| reason.clone()) {
                Ok(Some(reason)) => reason,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = self.core.node.stopped() => StopReason::Failed(reason),
            reason = removed => reason,
            reason = refused => reason,
        }
    }

    /// Transfers leadership if another member can take it, and then shuts the member down.
    pub async fn shut_down(self) {
        let node = &self.core.node;
        if node.is_leader() {
            let status = node.status();
            let voters: Vec<u64> = match node.view().members() {
                Ok(members) => {
                    members.into_iter().filter(|m| !m.is_learner && m.id != status.id).map(|m| m.id).collect()
                }
                Err(_) => Vec::new(),
            };
            if let Some((to, _)) =
                status.matched.iter().filter(|(id, _)| voters.contains(id)).max_by_key(|(_, at)| **at)
            {
                let _ = tokio::time::timeout(Duration::from_secs(3), node.move_leader(*to)).await;
                if node.view().was_removed(status.id).unwrap_or(false) {
                    // The new leader needs this member in the quorum to commit its removal from the voters.
                    tokio::time::sleep(self.core.config.election).await;
                }
            }
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        node.shut_down().await;
    }
}
