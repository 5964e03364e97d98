//! Serves the dashboard on fleetd's port, below `/dashboard/`. It uses no resources until a browser opens it.
//!
//! The page calls fleet's API directly, with the browser's certificate. Requests for engines and for the store's keys
//! are instead made with this member's certificate, so only administrators may send them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use fleet_join::CertificateRole;
use fleet_registry::{Change, MachineRecord, Registry, RegistryError};
use http::{HeaderValue, Request, StatusCode, header};
use hyper::body::Incoming;
use kv_client::{Dialer, Tls};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::collect::load::Backoff;
use crate::routes::{Access, Dashboard};
use crate::{Cluster, Endpoint, Machine, Reply, Topology, assets, lock, reply};

const PATH: &str = "/dashboard/";
const IDLE_LIMIT: Duration = Duration::from_secs(300);

/// What the dashboard needs of the fleetd that serves it.
pub struct MemberSetup {
    /// The cluster's registry.
    pub registry: Registry,
    /// The URL of this machine's fleet API.
    pub api: String,
    /// The TLS configuration with which this machine authenticates to other members.
    pub tls: Option<Tls>,
    /// A dialer that takes a machine id as the host name and connects to that machine's engine. Only managers have a
    /// dialer.
    pub engines: Option<Dialer>,
}

/// The dashboard of one fleetd. Clones share it.
#[derive(Clone, Default)]
pub struct Member {
    running: Arc<Mutex<Running>>,
}

#[derive(Default)]
struct Running {
    dashboard: Weak<Dashboard>,
    /// The task that keeps the dashboard alive. Dropping the set aborts it.
    _task: JoinSet<()>,
}

impl Member {
    /// Returns whether a request is for the dashboard. This includes a browser's request for `/`.
    pub fn serves<B>(request: &Request<B>) -> bool {
        let path = request.uri().path();
        let wants_html =
            request.headers().get(header::ACCEPT).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        path.starts_with(PATH) || path == "/dashboard" || path == "/" && wants_html
    }

    /// Handles a request. The caller must have checked the client's certificate and
    /// [site](crate::is_from_another_site).
    pub async fn handle(
        &self,
        role: &CertificateRole,
        request: Request<Incoming>,
        setup: MemberSetup,
    ) -> Reply {
        let Some(path) = request.uri().path().strip_prefix(PATH).map(str::to_owned) else {
            let mut redirect = Reply::default();
            *redirect.status_mut() = StatusCode::FOUND;
            redirect.headers_mut().insert(header::LOCATION, HeaderValue::from_static(PATH));
            return redirect;
        };
        if let Some(file) = assets::serve(&path, request.headers()) {
            return file;
        }
        let access = if *role == CertificateRole::Admin { Access::Write } else { Access::Fleet };
        self.running(setup).handle(access, &path, request).await.unwrap_or_else(reply::error)
    }

    fn running(&self, setup: MemberSetup) -> Arc<Dashboard> {
        let mut slot = lock(&self.running);
        if let Some(dashboard) = slot.dashboard.upgrade() {
            return dashboard;
        }
        let topology = watch::Sender::new(setup.topology());
        let dashboard = Arc::new(Dashboard::start(topology.subscribe(), None));
        let kept = Arc::clone(&dashboard);
        let task = async move {
            let follow = async {
                let mut backoff = Backoff::new();
                while setup.follow_machines(&topology).await.is_err() {
                    backoff.wait().await;
                }
            };
            tokio::select! {
                () = follow => {}
                () = kept.until_idle(IDLE_LIMIT) => {}
            }
        };
        *slot = Running { dashboard: Arc::downgrade(&dashboard), _task: JoinSet::from_iter([task]) };
        dashboard
    }
}

impl MemberSetup {
    fn topology(&self) -> Topology {
        let fleet = vec![Endpoint::new(&self.api, self.tls.clone())];
        let notice = match self.engines {
            Some(_) => "",
            None => "Containers and services are shown by managers only.",
        };
        let cluster = Some(Arc::new(Cluster::from_inside(self.registry.clone(), fleet)));
        Topology { machines: BTreeMap::new(), cluster, notice: notice.into() }
    }

    /// Adds machines as they register. A lost machine stays until it is removed.
    async fn follow_machines(&self, topology: &watch::Sender<Topology>) -> Result<(), RegistryError> {
        let add = |id: String, record| {
            let machine = Arc::new(self.machine(&id, record));
            topology.send_modify(|it| drop(it.machines.insert(id, machine)));
        };
        let fleet_registry::Snapshot { machines, revision, .. } =
            self.registry.snapshot_of_machines().await?;
        machines.into_iter().for_each(|(id, record)| add(id, record));
        let mut watch = self.registry.watch_all(revision).await?.without_states();
        loop {
            for change in watch.next().await?.changes {
                match change {
                    Change::Machine(id, Some(record)) => add(id, record),
                    Change::Removed(id, true) => topology.send_modify(|it| drop(it.machines.remove(&id))),
                    _ => {}
                }
            }
        }
    }

    fn machine(&self, id: &str, record: MachineRecord) -> Machine {
        let engine = self.engines.clone().map(|dialer| Endpoint::dialed(id, dialer));
        Machine { name: record.hostname, is_member: true, engine, ..Machine::default() }
    }
}
