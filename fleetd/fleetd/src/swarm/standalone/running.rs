//! Starts and stops the parts of a standalone node for its current role. These are fleet's session, the swarm's port
//! and, on a manager, kvd.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use fleet_registry::MachineRecord;
use net_transport::accept::{self, OnStop};
use swarm_api::{Availability, Swarm};
use swarm_node::kvd::{Kvd, Launcher, Ports};
use swarm_node::state::{Directories, NodeState};
use swarm_node::{Key, dial, port};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Daemon;
use crate::api::{self, Api};
use crate::config::{Config, own_hostname};
use crate::session::Session;
use crate::sign_off::own_job;
use crate::swarm::{Node, Result, Setup};

/// Why a node starts.
pub(super) enum Start {
    Init(Box<Swarm>, Availability),
    Resume,
    /// The node restarts as the only member of the store.
    ForceNewCluster,
}

pub(super) struct Running {
    /// The node's state, as saved on disk.
    pub(super) state: NodeState,
    pub(super) unlock_key: Option<Key>,
    pub(super) directories: Directories,
    pub(super) config: Config,
    pub(super) session: Session,
    pub(super) node: Arc<Node>,
    pub(super) kvd: Option<Kvd>,
    pub(super) ports: watch::Sender<Option<Ports>>,
    /// The other members of the store.
    pub(super) stores: watch::Sender<Vec<SocketAddr>>,
    pub(super) written: super::follow::Written,
}

impl Running {
    pub(super) async fn start(
        daemon: &Daemon,
        state: NodeState,
        unlock_key: Option<Key>,
        how: Start,
    ) -> Result<Self> {
        let directories = daemon.directories.clone();
        let addresses = state.addresses;
        let config = config(&directories, &state)?;
        let listener = listen(addresses.listen).await?;
        directories.expose(&state.credentials)?;
        let ports = watch::Sender::new(None);
        let stores = watch::Sender::new(state.stores.clone());
        let kvd = daemon.start_store(&state, &ports, matches!(how, Start::ForceNewCluster)).await?;
        let tls = crate::daemon::store_tls(&config)?.context("the node has no certificate")?;
        let client = dial::client(tls, config.etcd_request_timeout, ports.subscribe(), stores.subscribe())?;
        let record = MachineRecord {
            api: format!("https://{}", addresses.advertise),
            ..crate::daemon::record(&config)
        };
        let setup = Setup {
            directory: directories.run.clone(),
            address: addresses.advertise,
            data_address: addresses.data_path,
            standalone: true,
            identity: fleet_join::Identity::at(directories.tls("")),
            local_addresses: directories.local_addresses(),
            stores: state.stores.clone(),
            worker_units: false,
            initial: if let Start::Init(swarm, availability) = how {
                Some((*swarm, availability))
            } else {
                None
            },
        };
        let mut session = Session::start(&config, client, record, Some(setup)).await?;
        let node = session.node.clone().expect("the session has a setup");
        let format = session.api.format.clone();
        session.tasks.spawn(async move {
            let error = format.until_newer().await;
            tracing::error!(%error, "node stops working");
        });
        session.spawn(notice_revocations(Arc::clone(&node)));
        session.tasks.spawn(serve_port(listener, session.api.clone(), ports.subscribe()));
        let written = Default::default();
        Ok(Self { state, unlock_key, directories, config, session, node, kvd, ports, stores, written })
    }

    /// Applies `change` to the node's state. The new state is saved to disk before it takes effect.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut NodeState)) -> Result<()> {
        let mut next = self.state.clone();
        change(&mut next);
        if next == self.state {
            return Ok(());
        }
        self.directories.save(&next, self.unlock_key.as_ref())?;
        if next.credentials != self.state.credentials {
            self.directories.expose(&next.credentials)?;
            self.session.api.reload(&self.config)?;
        }
        self.stores.send_replace(next.stores.clone());
        self.state = next;
        Ok(())
    }

    /// When the engine stops, either stops the node's tasks or leaves them running. The tasks keep running if the
    /// engine is restarting. They also keep running if this node is the only manager, because the whole store then
    /// stops too, and nothing could replace them. However, the tasks are always stopped if the machine is shutting down
    /// or its disk has failed.
    pub(super) async fn depart(&mut self) {
        self.session.agents.shutdown().await;
        let is_only_manager = self.kvd.is_some() && self.state.stores.is_empty();
        let tasks_stay = is_only_manager || own_job(&self.config).await.as_deref() == Some("restart");
        self.node.depart(tasks_stay).await;
    }

    /// Stops the node. The swarm's port closes after kvd has stopped, because kvd needs the port for its handover.
    pub(super) async fn stop(mut self) {
        self.session.agents.shutdown().await;
        if let Some(kvd) = self.kvd {
            kvd.stop().await;
        }
        self.session.tasks.shutdown().await;
    }
}

impl Daemon {
    /// Starts kvd if the node is a member of the store. Otherwise removes any store data left from an earlier
    /// membership.
    pub(super) async fn start_store(
        &self,
        state: &NodeState,
        ports: &watch::Sender<Option<Ports>>,
        force_new_cluster: bool,
    ) -> Result<Option<Kvd>> {
        let Some(initial_cluster) = state.initial_cluster.clone() else {
            return self.directories.erase_store().map(|()| None);
        };
        let launcher = Launcher {
            program: self.kvd.clone(),
            directories: self.directories.clone(),
            name: state.id.clone(),
            advertise: state.addresses.advertise,
            initial_cluster,
            ports: ports.clone(),
        };
        launcher.start(force_new_cluster).await.map(Some)
    }
}

/// Starts a manager's next pass whenever a certificate is revoked, because that pass writes kvd's revocation list.
async fn notice_revocations(node: Arc<Node>) {
    let api = &node.membership.api;
    api.until_not_a_worker().await;
    let mut revoked = swarm_store::Feed::new(api.registry.client().clone(), api.registry.keys().revoked());
    loop {
        revoked.next().await;
        node.changed.send_replace(());
    }
}

pub(super) async fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("could not listen on {address} (--listen-addr)"))
}

fn config(directories: &Directories, state: &NodeState) -> Result<Config> {
    let tls = ["ca.pem", "identity.pem", "identity.pem"].map(|name| Some(directories.tls(name)));
    Ok(Config {
        machine_id: state.id.clone(),
        hostname: own_hostname(),
        public_ip: state.addresses.advertise.ip().to_string(),
        listen: vec![directories.run.join("fleet.sock").to_string_lossy().into_owned()],
        units_directory: directories.run.join("units"),
        authority_key: Some(directories.tls("ca-key.pem")),
        etcd_servers: Vec::new(),
        etcd_tls: tls.clone(),
        tls,
        ..Config::standalone(&|name| std::env::var(name).ok())?
    })
}

async fn serve_port(listener: TcpListener, api: Api, ports: watch::Receiver<Option<Ports>>) {
    let limit = connection_limit::Limit::new("swarm port", api::CONNECTIONS);
    let connection = move |stream: TcpStream, source: SocketAddr| {
        let api = api.clone();
        let store = *ports.borrow();
        let source = Some(source);
        async move {
            match port::dispatch(stream, store).await {
                Ok(Some(stream)) => api::serve_tls_connection(stream, source, api).await,
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "connection ended"),
            }
        }
    };
    accept::each(limit, OnStop::Close, || listener.accept(), connection).await;
}
