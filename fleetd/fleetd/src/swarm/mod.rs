//! Swarm mode in fleetd: connects membership (`swarm-node`), the control API and its leader (`swarm-control`) and the
//! agent (`swarm-agent`) to each other, to the engine and to other nodes. `cluster-core` decides on membership.
//!
//! | module | job |
//! | --- | --- |
//! | `standalone`, `hosted` | implement the two kinds of node |
//! | `follow`, `certificate`, `leave` | perform the steps that both kinds of node share |
//! | `socket`, `info`, `settings` | serve the calls that the engine forwards |
//! | `health` | reports the node's problems |
//! | `readiness` | reports whether the node can serve a floating address |
//! | `peers` | handles calls between nodes |
//! | `membership` | gives the control API the list of managers and the cluster's key |
//! | `duties` | performs the managers' recurring work |
//! | `endpoint` | serves one Docker API for all nodes |
//! | `tasks` | runs the agent, and stops or keeps the swarm tasks at shutdown |
//! | `images` | copies the images that are in no registry, and removes unused ones |
//! | `volumes` | moves, backs up and restores the data of volumes |
//!
//! After `docker swarm init` or `join`, a node is standalone: the engine runs fleetd, and fleetd runs kvd. fleetd and
//! kvd survive if the engine is killed. They stop if the engine is stopped, so nothing is orphaned and an upgrade
//! replaces all three programs. On a machine of an rmachine cluster, a node is hosted: fleetd and kvd run as services.

mod certificate;
mod duties;
pub(crate) mod endpoint;
mod error;
mod follow;
mod health;
pub(crate) mod hosted;
mod images;
mod info;
mod leave;
mod membership;
mod occupied;
mod peers;
mod protected;
mod readiness;
mod settings;
mod socket;
pub(crate) mod standalone;
mod tasks;
mod volumes;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use cluster_core::{Kind, Role};
use fleet_join::MemberRole;
use swarm_api::{Availability, Swarm};
use swarm_control::Control;
use tokio::sync::{OnceCell, watch};

use crate::api::Api;
use error::{Error, Result};
use membership::Membership;
pub(crate) use peers::PEER_PATH;
pub(crate) use volumes::{BACKUP_PATH, COPY_PATH};

/// How long a store member keeps running after it has been removed. The store changes its set of voters only after the
/// removal, and that change still needs the removed member's vote.
const HANDOVER: std::time::Duration = std::time::Duration::from_secs(2);

/// How a machine takes part in its swarm.
pub(crate) struct Setup {
    /// Where the engine's and fleetd's sockets are.
    directory: PathBuf,
    /// Where other nodes reach this fleetd.
    address: SocketAddr,
    data_address: IpAddr,
    standalone: bool,
    /// The node's certificate.
    identity: fleet_join::Identity,
    /// The file that records which of the node's two addresses (advertised and data path) have been seen on the host's
    /// own interfaces.
    local_addresses: PathBuf,
    /// The members of the store, as known at the start.
    stores: Vec<SocketAddr>,
    /// Whether workers may submit units through this manager. Even if this is true, they may do so only while the swarm
    /// has no secrets.
    worker_units: bool,
    /// The settings and availability that `docker swarm init` requested.
    initial: Option<(Swarm, Availability)>,
}

impl Setup {
    pub(crate) fn engine_socket(&self) -> PathBuf {
        self.directory.join("engine.sock")
    }
}

/// This machine as a node.
pub(crate) struct Node {
    membership: Arc<Membership>,
    pub(crate) control: Control,
    pub(crate) endpoint: Arc<swarm_endpoint::Endpoint>,
    /// Set once the swarm's record exists and lists this manager.
    prepared: OnceCell<()>,
    /// Signals changes to the swarm's record, the list of managers and the nodes' roles.
    pub(crate) changed: watch::Sender<()>,
    removed: AtomicBool,
    /// A hosted node could not listen on port 2377.
    lacks_default_port: AtomicBool,
    /// The time at which the store first showed this node's agent as unregistered. It is `None` while the agent is
    /// registered or the store does not answer.
    unregistered_since: Mutex<Option<Instant>>,
    volume_backups: volumes::VolumeBackups,
}

impl Node {
    pub(crate) fn new(setup: Setup, api: &Api, client: kv_client::Client) -> Arc<Self> {
        let membership = Membership::new(setup, api.clone(), client.clone());
        let control = Control::new(client, Arc::<Membership>::clone(&membership));
        let (prepared, changed, removed, lacks_default_port, unregistered_since) = Default::default();
        let endpoint = endpoint::new(&membership, &control);
        let node = Arc::new(Self {
            membership,
            control,
            endpoint,
            prepared,
            changed,
            removed,
            lacks_default_port,
            unregistered_since,
            volume_backups: volumes::VolumeBackups::default(),
        });
        api.attach(&node);
        node
    }

    /// Runs all of the node's tasks except the agent and the scheduler, until it is cancelled.
    pub(crate) async fn run(self: Arc<Self>) {
        let manage = async {
            self.membership.api.until_not_a_worker().await;
            tokio::join!(self.control.follow(), self.prepare_manager());
        };
        tokio::join!(
            self.membership.cluster.watch(&self.changed),
            self.follow_managers(),
            self.receive_volumes(),
            manage
        );
    }

    async fn follow_managers(&self) {
        let mut changed = self.changed.subscribe();
        let mut retries = duties::RETRIES;
        loop {
            if self.membership.read_managers().await.is_ok() {
                retries.reset();
                let _ = changed.changed().await;
            } else {
                tokio::time::sleep(retries.pause()).await;
            }
        }
    }

    /// Copies the cluster's heartbeat period into `period`, until it is cancelled.
    pub(crate) async fn follow_heartbeat_period(self: Arc<Self>, period: watch::Sender<i64>) {
        let mut changed = self.changed.subscribe();
        let mut retries = duties::RETRIES;
        loop {
            if let Ok(stored) = self.membership.cluster.heartbeat_period().await {
                retries.reset();
                period.send_replace(stored);
                let _ = changed.changed().await;
            } else {
                tokio::time::sleep(retries.pause()).await;
            }
        }
    }

    fn is_manager(&self) -> bool {
        self.membership.api.signer().signs()
    }

    /// Returns the role in which the node currently runs.
    fn role(&self) -> Role {
        if self.is_manager() { Role::Manager } else { Role::Worker }
    }

    fn kind(&self) -> Kind {
        if self.membership.setup.standalone { Kind::Standalone } else { Kind::Hosted }
    }

    fn machine(&self) -> &str {
        &self.membership.api.machine
    }
}

pub(crate) fn core_role(role: MemberRole) -> Role {
    match role {
        MemberRole::Manager => Role::Manager,
        MemberRole::Worker => Role::Worker,
    }
}

fn member_role(role: Role) -> MemberRole {
    if role == Role::Manager { MemberRole::Manager } else { MemberRole::Worker }
}
