//! Handles a clean shutdown of the agent, so that a task and its replacement do not run at the same time. Call these
//! functions after [`run`](crate::run) was dropped. If the store is unreachable, they do as much as they can.
//!
//! When the engine is stopped, its tasks are stopped too. When the engine is restarted, they keep running. fleetd
//! queries the service manager to tell the two cases apart.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use engine_client::Request;
use http::Method;
use kv_client::Client;
use swarm_api::agent::Presence;
use swarm_api::{TaskState, TaskStatus};
use swarm_store::MachineStore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::engine::{Engine, Result, unavailable};
use crate::{DRAIN, presence};

const NO_LEASE: i64 = 0;
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the node's lease gets during a shutdown, on top of the tasks' longest grace period. It covers taking
/// the tasks out of the load balancers, and killing them after their grace period.
const LEASE_MARGIN: Duration = Duration::from_secs(30);

/// Stops the machine's tasks, each with its own signal and grace period. Each task is reported as soon as it ends, so
/// that its replacement starts then and no sooner. The node does not count as lost meanwhile, even if this process is
/// killed.
///
/// # Errors
/// After an error, some tasks may still be running.
pub async fn stop_tasks(engine_socket: &Path, machine: &str, client: &Client) -> Result<()> {
    let engine = Engine::new(engine_socket);
    let mut containers = BTreeMap::new();
    for (task, id) in running(&engine).await? {
        containers.extend(engine.inspect(&id).await?.map(|container| (task, container)));
    }
    let Some(longest) = containers.values().map(|it| it.grace_seconds()).max() else { return Ok(()) };
    tracing::info!(tasks = containers.len(), "stopping this node's tasks");
    let drained = timeout(ENGINE_TIMEOUT, engine.call(Request::new(Method::POST, "/_node/drain"))).await;
    if let Err(error) = drained.map_err(unavailable).flatten() {
        tracing::warn!(%error, "this node's load balancers keep its tasks");
    }
    let store = MachineStore::new(client.clone(), machine);
    let announced = attempt(async {
        let Some(presence) = presence::stored(machine, client).await? else { return Ok(None) };
        let lease = client.lease_grant(LEASE_MARGIN + Duration::from_secs(longest), 0).await?.id;
        store.announce(&Presence { engine_down: true, ..presence }, lease).await?;
        let mut reports = store.reports().await?;
        reports.retain(|task, _| containers.contains_key(task));
        // An error takes a task out of the other nodes' load balancers.
        reports.values_mut().for_each(|status| status.err = "its node is being stopped".into());
        store.report(&Vec::from_iter(reports.clone())).await.map(|()| Some((lease, reports)))
    });
    let (lease, reports) = announced.await.flatten().unzip();
    let mut reports = reports.unwrap_or_default();
    if !reports.is_empty() {
        sleep(DRAIN).await;
    }
    let mut stops = JoinSet::new();
    for (task, container) in containers {
        let engine = engine.clone();
        let store = store.clone();
        let status = reports.remove(&task);
        stops.spawn(async move {
            engine.stop(&container.id, container.grace_seconds()).await?;
            attempt(store.report(&[(task, shut_down(status.unwrap_or_default()))])).await;
            Ok(())
        });
    }
    stops.join_all().await.into_iter().collect::<Result<()>>()?;
    if let Some(lease) = lease {
        attempt(client.lease_revoke(lease)).await;
    }
    Ok(())
}

/// Marks the node as absent if it is still announced under `lease`, which will outlive the agent.
pub async fn withdraw(machine: &str, client: &Client, lease: i64) {
    attempt(async {
        let key = swarm_store::keys::presence(machine);
        if client.get(key.clone()).await?.is_some_and(|pair| pair.lease == lease) {
            client.delete(key).await?;
        }
        Ok(())
    })
    .await;
}

/// Makes the published ports refuse connections until the next agent starts, since nothing updates their backends in
/// the meantime.
pub async fn close_ports(engine_socket: &Path) {
    let engine = Engine::new(engine_socket);
    let closed = timeout(ENGINE_TIMEOUT, engine.call(Request::new(Method::POST, "/_node/close"))).await;
    if let Err(error) = closed.map_err(unavailable).flatten() {
        tracing::info!(%error, "this node's published ports stay open");
    }
}

/// Leaves the machine's tasks running, and keeps the node from counting as lost until an agent is back.
pub async fn hold_tasks(engine_socket: &Path, machine: &str, client: &Client) {
    let running = running(&Engine::new(engine_socket)).await.ok();
    if running.as_ref().is_some_and(BTreeMap::is_empty) {
        return;
    }
    let store = MachineStore::new(client.clone(), machine);
    attempt(async {
        let Some(presence) = presence::stored(machine, client).await? else { return Ok(()) };
        let may_run = |status: &TaskStatus| !status.state.is_terminal();
        if running.is_some() || store.reports().await?.values().any(may_run) {
            store.announce(&Presence { engine_down: true, ..presence }, NO_LEASE).await?;
        }
        Ok(())
    })
    .await;
}

fn shut_down(mut status: TaskStatus) -> TaskStatus {
    if let Some(container) = &mut status.container_status {
        container.pid = 0;
    }
    let timestamp = SystemTime::now().into();
    let message = "its node was stopped".into();
    TaskStatus { state: TaskState::Shutdown, timestamp, message, err: String::new(), ..status }
}

async fn running(engine: &Engine) -> Result<BTreeMap<String, String>> {
    timeout(ENGINE_TIMEOUT, engine.running_tasks("")).await.map_err(unavailable)?
}

async fn attempt<T>(call: impl Future<Output = kv_client::Result<T>>) -> Option<T> {
    let outcome = timeout(STORE_TIMEOUT, call).await.unwrap_or(Err(kv_client::Error::Timeout(STORE_TIMEOUT)));
    outcome
        .inspect_err(|error| tracing::warn!(%error, "could not notify the swarm that this node stops"))
        .ok()
}
