//! A swarm manager. [`Control`] serves Docker's API from a copy of the store in memory, and [`Leader`] writes what
//! `swarm-core` plans. Membership, certificates and listening sockets belong to the [`Host`].

mod api;
mod autoscale;
mod codec;
mod content;
mod events;
mod leader;
mod membership;
mod mirror;
mod public_keys;
mod transaction;
mod volumes;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub use autoscale::{Replica, Replicas};
use bytes::Bytes;
pub use leader::Leader;
use swarm_api::agent::LogSource;
use swarm_api::{ManagerStatus, NodeRole, Timestamp};
pub use swarm_core::Fleet;
pub use swarm_core::admit::Result;
pub use swarm_core::explain::Explanation;
use swarm_core::placement::Holder;
pub use swarm_core::placement::{Reservation, Reservations};
use tokio::sync::{Mutex, watch};
pub use transaction::NO_SPACE;

/// The body of a response.
pub type Body = http_body_util::combinators::BoxBody<Bytes, Infallible>;
/// What the asynchronous methods of [`Host`] return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The operations that a swarm manager needs from the daemon in which it runs. Machines are identified by their machine
/// id.
pub trait Host: Send + Sync {
    /// Encrypts the content of the secret or config with this id.
    fn seal(&self, id: &str, plain: &[u8]) -> Result<Vec<u8>>;
    /// Decrypts what any manager of this swarm sealed.
    fn open(&self, id: &str, sealed: &[u8]) -> Result<Vec<u8>>;
    /// Reads the keys for [`Host::seal`] and [`Host::open`] again, since a rotation may have replaced them.
    fn reload_keys(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// The members of the store. Called for every request about nodes.
    fn managers(&self) -> BoxFuture<'_, BTreeMap<String, ManagerStatus>>;
    /// Called before a promotion or demotion. Returning an error prevents the change.
    fn before_role_change<'a>(&'a self, machine: &'a str, role: NodeRole) -> BoxFuture<'a, Result<()>>;
    /// Called before a node is removed. Ends the machine's membership, or returns an error to prevent the removal.
    fn before_removal<'a>(&'a self, machine: &'a str) -> BoxFuture<'a, Result<()>>;
    /// Collects the logs of tasks from their machines. `tasks` provides the current list of tasks, and closes when the
    /// requested service or task is gone.
    fn logs(&self, query: &str, tty: bool, tasks: watch::Receiver<Vec<LogSource>>) -> http::Response<Body>;
}

/// One manager; clones share its state. Calls fail with 503 while the store has no quorum.
#[derive(Clone)]
pub struct Control {
    client: kv_client::Client,
    host: Arc<dyn Host>,
    mirror: watch::Sender<mirror::Mirror>,
    nodes_changed: watch::Sender<()>,
    events: watch::Sender<events::Log>,
    /// The lock that serialises this process's writers, so that they do not invalidate each other's transactions.
    writing: Arc<Mutex<()>>,
}

impl Control {
    /// Creates a manager, which serves requests only while [`Control::follow`] runs.
    pub fn new(client: kv_client::Client, host: Arc<dyn Host>) -> Self {
        Self {
            client,
            host,
            mirror: watch::Sender::default(),
            nodes_changed: watch::Sender::default(),
            events: watch::Sender::default(),
            writing: Arc::default(),
        }
    }

    /// Explains why a service's tasks are running or not, given the reservations of fleet's units.
    pub async fn why(&self, name: &str, units: &Reservations) -> Result<Explanation> {
        self.synchronise(swarm_store::keys::SERIAL).await?;
        let mirror = self.mirror.borrow();
        let others = mirror.ledger().with(Holder::Units, units).held_by_others(Holder::Tasks);
        swarm_core::explain::explain(&mirror.state, name, &others, now())
    }

    /// Reports which replicas have left data behind on a node, and which are waiting for their data. For each node, it
    /// also reports how a drain would affect the replicas with data there.
    pub async fn volume_report(&self) -> Result<swarm_core::homes::Report> {
        self.read_with_homes(|state, homes| Ok(swarm_core::homes::report(state, homes))).await
    }

    /// Calls `look` with the state as last seen. This needs no quorum.
    pub fn last_seen<T>(&self, look: impl FnOnce(&swarm_core::State) -> T) -> T {
        look(&self.mirror.borrow().state)
    }

    /// Returns whether a machine's last report lists a volume of this name on its own disks. This needs no quorum.
    pub fn has_reported_volume(&self, machine: &str, name: &str) -> bool {
        let mirror = self.mirror.borrow();
        let holding = mirror.catalog.inventories.get(machine).and_then(|it| it.volumes.get(name));
        holding.is_some_and(|it| {
            it.options.get("type").is_none_or(|kind| swarm_api::volumes::is_local_type(kind))
        })
    }

    /// Waits until `holds` is true for the state as last seen. It is called after each change, but at most once in
    /// `interval`.
    pub async fn until(&self, interval: Duration, holds: impl Fn(&swarm_core::State) -> bool) {
        let mut mirror = self.mirror.subscribe();
        while !holds(&mirror.borrow_and_update().state) {
            // `self` holds the sender, so the channel cannot close.
            let _ = mirror.changed().await;
            tokio::time::sleep(interval).await;
        }
    }

    /// Returns a future that completes at the first change of the state after this call.
    pub fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut mirror = self.mirror.subscribe();
        async move {
            if mirror.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Returns the reservations of tasks and plain containers on each machine, as last seen.
    pub fn reserved(&self) -> Reservations {
        let mirror = self.mirror.borrow();
        let tasks = Reservation::of_tasks(&mirror.state, mirror.state.tasks.values().map(Box::as_ref));
        mirror.ledger().with(Holder::Tasks, &tasks).held_by_others(Holder::Units)
    }
}

fn now() -> Timestamp {
    SystemTime::now().into()
}

fn new_id() -> String {
    swarm_api::format_id(rand::random())
}
