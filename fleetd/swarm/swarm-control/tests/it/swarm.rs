//! Runs the parts of a swarm in one process. Set `SWARM_TEST_STORE` to use an existing empty store instead of a new
//! etcd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fleet_testbed::Etcd;
use http_body_util::BodyExt;
use kv_client::Client;
use serde_json::{Value, json};
use swarm_api::agent::{LogSource, Presence};
use swarm_api::{ManagerStatus, NodeRole, TaskStatus};
use swarm_control::{Body, BoxFuture, Control, Fleet, Host, Leader, Result};
use swarm_core::State;
use swarm_store::MachineStore;
use test_kit::Wait;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

pub(crate) const LONG: Duration = Duration::from_secs(120);

pub(crate) struct Swarm {
    tasks: JoinSet<()>,
    pub(crate) client: Client,
    pub(crate) etcd: Option<Etcd>,
}

impl Swarm {
    pub(crate) fn start() -> Option<Self> {
        let (endpoint, etcd) = match std::env::var("SWARM_TEST_STORE") {
            Ok(endpoint) => (endpoint, None),
            Err(_) => Etcd::start().map(|etcd| (etcd.endpoint().to_owned(), Some(etcd)))?,
        };
        let mut config = kv_client::Config::new(vec![endpoint]);
        config.request_timeout = LONG;
        Some(Self { tasks: JoinSet::new(), client: Client::new(config).unwrap(), etcd })
    }

    pub(crate) async fn manager(&mut self) -> Control {
        let control = self.lagging_manager();
        let follower = control.clone();
        self.tasks.spawn(async move { follower.follow().await });
        control.configure(swarm_api::Swarm::default()).await.unwrap();
        control
    }

    /// A manager whose copy of the state advances only while the caller runs [`Control::follow`].
    pub(crate) fn lagging_manager(&self) -> Control {
        Control::new(self.client.clone(), Arc::new(Reversing))
    }

    /// Runs a leader in the background. The leader keeps trying to write even after the returned lease is revoked.
    pub(crate) async fn lead(&mut self, control: &Control) -> kv_client::LeaseKeeper {
        let lease = self.client.lease(LONG).await.unwrap();
        let mut leader =
            Leader::new(control.clone(), self.client.lock("leader", &lease).await.unwrap(), Duration::ZERO);
        self.tasks.spawn(async move {
            loop {
                leader.pass(Fleet::default()).await;
                leader.wait().await;
            }
        });
        lease
    }

    /// A machine that reports each task to be in its desired state.
    pub(crate) async fn machine(&mut self, id: &str, ttl: Duration) -> AbortHandle {
        let store = MachineStore::new(self.client.clone(), id);
        let lease = self.client.lease(ttl).await.unwrap();
        store.announce(&Presence::default(), lease.id()).await.unwrap();
        self.tasks.spawn(async move {
            let _lease = lease;
            let mut assignments = store.assignments();
            let mut reported = BTreeMap::new();
            loop {
                let desired =
                    assignments.next().await.tasks.iter().map(|(id, task)| (id.clone(), task.desired));
                let news = desired.filter(|(id, state)| reported.insert(id.clone(), *state) != Some(*state));
                let news: Vec<_> =
                    news.map(|(id, state)| (id, TaskStatus { state, ..Default::default() })).collect();
                store.report(&news).await.unwrap();
            }
        })
    }
}

pub(crate) async fn post(control: Control, path: &str, body: Value) -> (u16, Value) {
    send(&control, "POST", path, body).await
}

/// Sends a request, and returns the status with the body or `null`.
pub(crate) async fn send(control: &Control, method: &str, path: &str, body: Value) -> (u16, Value) {
    let request = http::Request::builder().method(method).uri(path).body(body.to_string().into());
    let response = control.handle(request.unwrap(), 41).await;
    let status = response.status().as_u16();
    (status, serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap_or_default())
}

pub(crate) fn service(name: &str, replicas: usize) -> Value {
    json!({
        "Name": name,
        "Mode": { "Replicated": { "Replicas": replicas } },
        "TaskTemplate": { "ContainerSpec": { "Image": "web" } },
    })
}

pub(crate) async fn until(control: &Control, holds: impl Fn(&State) -> bool) {
    let check = async || control.read(|state| Ok(holds(state))).await.unwrap();
    Wait::up_to(LONG).every_ms(20).until_async("the state is reached", check).await;
}

pub(crate) fn running(state: &State) -> u64 {
    swarm_core::render::service_statuses(state).values().map(|status| status.running_tasks).sum()
}

/// A fake `Host` that seals content by reversing it, which is enough to tell sealed content from plain.
struct Reversing;

impl Host for Reversing {
    fn seal(&self, _: &str, plain: &[u8]) -> Result<Vec<u8>> {
        Ok(plain.iter().rev().copied().collect())
    }

    fn open(&self, id: &str, sealed: &[u8]) -> Result<Vec<u8>> {
        self.seal(id, sealed)
    }

    fn managers(&self) -> BoxFuture<'_, BTreeMap<String, ManagerStatus>> {
        Box::pin(async { BTreeMap::new() })
    }

    fn before_role_change<'a>(&'a self, _: &'a str, _: NodeRole) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn before_removal<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn logs(&self, _: &str, _: bool, _: watch::Receiver<Vec<LogSource>>) -> http::Response<Body> {
        http::Response::default()
    }
}
