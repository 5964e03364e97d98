//! Copies the swarm's networks from the store to the engine, and the engine's network attachments to the store,
//! whenever they change.

pub(crate) mod encryption;
mod view;

use std::collections::BTreeMap;
use std::time::Duration;

use engine_client::Request;
use engine_node_api::encryption::{PublicKeys, is_encrypted};
use engine_node_api::{Attachments, NETWORK_PENDING, NetworkErrors, Networks, Owner};
use http::Method;
use swarm_api::agent::{Assignment, AttachRequest, Interface};
use swarm_store::{KeyedMesh, MachineStore, Replica};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::engine::{EngineError, Result, invalid, unavailable};
use crate::{Agent, RETRY, retry};

/// The window in which changes are collected, so that they reach the engine together.
const BATCH: Duration = Duration::from_millis(20);
/// How often the engine retries a failed network setup. A setup can fail because another program holds a port, for
/// example.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// How long a task waits for its networks. The limit does not apply while a new network is waiting for the removal of
/// the network that it replaces.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The requests for addresses, by the keys of their attachments.
type AttachRequests = BTreeMap<String, AttachRequest>;

/// What the engine has acknowledged.
#[derive(Default)]
pub(crate) struct Applied {
    /// The acknowledged networks, or `None` while the engine is unreachable.
    networks: Option<Networks>,
    errors: NetworkErrors,
    public_keys: PublicKeys,
    /// The names of the engine's own networks, `host` and `bridge`, by their swarm ids.
    predefined: BTreeMap<String, String>,
}

impl Applied {
    fn is_pending(&self, interface: &Interface) -> bool {
        self.errors.get(&interface.network_id).is_some_and(|error| error == NETWORK_PENDING)
    }

    /// Returns the name of an interface's network, or `None` until the task can join that network.
    fn name(&self, task: &str, interface: &Interface) -> Option<Result<String>> {
        let id = &interface.network_id;
        if let Some(name) = self.predefined.get(id) {
            return Some(Ok(name.clone()));
        }
        let network = self.networks.as_ref()?.networks.get(id)?;
        let name = &network.spec.name;
        if self.is_pending(interface) {
            return None;
        }
        if let Some(error) = self.errors.get(id) {
            return Some(Err(invalid(format!("could not set up network {name}: {error}"))));
        }
        (!network.is_overlay() || network.admits(&Owner::Task(task.into()))).then(|| Ok(name.clone()))
    }
}

/// Waits until the engine has the networks of a task, and returns their names.
pub(crate) async fn wait_for(agent: &Agent, assignment: &Assignment) -> Result<Vec<String>> {
    let mut applied = agent.networks.subscribe();
    let mut names = Vec::new();
    for interface in &assignment.networks {
        let name = |applied: &Applied| applied.name(&assignment.task_id, interface);
        while timeout(TIMEOUT, applied.wait_for(|applied| name(applied).is_some())).await.is_err()
            && agent.networks.borrow().is_pending(interface)
        {}
        let applied = applied.borrow();
        names.push(name(&applied).ok_or_else(|| match applied.networks {
            Some(_) => invalid(format!("the task has no address in network {}", interface.network_id)),
            None => unavailable("it has not acknowledged the swarm's networks"),
        })??);
    }
    Ok(names)
}

/// Synchronises networks between the store and the engine. Never returns.
pub(crate) async fn run(agent: &Agent) {
    let (requests, desired) = watch::channel(AttachRequests::new());
    let (own_key, latest_key) = watch::channel(None);
    let to_engine = async {
        let mut mesh = agent.store.keyed_mesh();
        loop {
            if let Err(error) = follow_engine(agent, &mut mesh, &requests, &own_key).await {
                tracing::debug!(%error, "could not update the engine's networks");
            }
            agent.networks.send_replace(Applied::default());
            sleep(RETRY).await;
        }
    };
    tokio::join!(
        to_engine,
        store_requests(&agent.store, desired),
        encryption::store_key(&agent.store, latest_key)
    );
}

/// Keeps the engine's networks up to date until the engine disconnects.
async fn follow_engine(
    agent: &Agent,
    mesh: &mut Replica<KeyedMesh>,
    requests: &watch::Sender<AttachRequests>,
    own_key: &watch::Sender<Option<String>>,
) -> Result<()> {
    let mut lines = agent.engine.client.messages(&Request::get("/_node/attachments")).await?;
    let mut assignments = agent.assignments.subscribe();
    let mut ended = agent.reports.ended.subscribe();
    let mut stalled = agent.stalled.clone();
    let mut latest: Option<Attachments> = lines.next().await?;
    while let Some(attachments) = &latest {
        let _ = timeout(BATCH, absorb(mesh)).await;
        if let Some(all @ KeyedMesh { mesh, .. }) = mesh.current() {
            requests.send_replace(view::attach_requests(mesh, attachments));
            let desired = assignments.borrow_and_update().as_ref().map(|assignments| {
                let stalled = stalled.borrow_and_update();
                let is_stalled =
                    |task: &&Assignment| task.container.mounts.iter().any(|it| stalled.contains(&it.source));
                let mut ended = ended.borrow_and_update().clone();
                ended.extend(assignments.tasks.values().filter(is_stalled).map(|task| task.task_id.clone()));
                let ended = &ended;
                view::View { machine: &agent.config.machine, mesh, assignments, attachments, ended }
                    .networks()
            });
            if let Some(desired) = desired {
                apply(agent, all, desired?, own_key).await?;
            }
        }
        let incomplete = !agent.networks.borrow().errors.is_empty();
        tokio::select! {
            _ = mesh.next() => {}
            _ = assignments.changed() => {}
            _ = ended.changed() => {}
            Ok(()) = stalled.changed() => {}
            () = sleep(REPAIR_INTERVAL), if incomplete => {}
            line = lines.next() => latest = line?,
        }
    }
    Ok(())
}

async fn absorb(mesh: &mut Replica<KeyedMesh>) {
    loop {
        mesh.next().await;
    }
}

async fn apply(
    agent: &Agent,
    all: &KeyedMesh,
    desired: Networks,
    own_key: &watch::Sender<Option<String>>,
) -> Result<()> {
    let public_keys = encryption::public_keys(all, &agent.config.machine);
    let (is_current, has_keys) = {
        let applied = agent.networks.borrow();
        let is_current = applied.errors.is_empty() && applied.networks.as_ref() == Some(&desired);
        (is_current, applied.public_keys == public_keys)
    };
    let mut errors = NetworkErrors::new();
    if !is_current {
        let response = agent.engine.send(Request::new(Method::PUT, "/_node/networks"), &desired).await?;
        errors = serde_json::from_slice(&response).map_err(unavailable)?;
    }
    let encrypted: Vec<_> = desired.networks.iter().filter(|(_, it)| is_encrypted(it.vni)).collect();
    let is_unaffected = is_current || encrypted.is_empty();
    if !(has_keys && is_unaffected) {
        match agent.engine.send(Request::new(Method::PUT, "/_node/keys"), &public_keys).await {
            Ok(response) => {
                let key = serde_json::from_slice(&response).map_err(unavailable)?;
                own_key.send_if_modified(|known| std::mem::replace(known, key) != *known);
            }
            Err(EngineError::Status(_, error)) => {
                for (id, _) in encrypted {
                    errors.entry(id.clone()).or_insert_with(|| error.clone());
                }
            }
            Err(error) => return Err(error),
        }
    }
    let predefined = all.mesh.networks.values().filter(|network| network.predefined);
    let predefined = predefined.map(|network| (network.id.clone(), network.spec.name.clone())).collect();
    agent.networks.send_replace(Applied { networks: Some(desired), errors, public_keys, predefined });
    Ok(())
}

/// Writes the engine's attach requests to the store whenever they change. Deletions are written first, because a
/// restarted container may request its old address.
async fn store_requests(store: &MachineStore, mut changes: watch::Receiver<AttachRequests>) {
    let mut resumed = store.resumed();
    let mut stored = retry(|| store.attach_requests()).await;
    // Until the engine has answered, the requests are unknown, not empty.
    let mut is_known = false;
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = resumed.changed(), if is_known => stored = retry(|| store.attach_requests()).await,
        }
        is_known = true;
        let desired = changes.borrow_and_update().clone();
        for key in stored.keys() {
            if !desired.contains_key(key) {
                retry(|| store.detach(key)).await;
            }
        }
        for (key, request) in &desired {
            if stored.get(key) != Some(request) {
                retry(|| store.attach(key, request)).await;
            }
        }
        stored = desired;
    }
}
