//! Publishes the node's description to the cluster, under the lease that marks the node as ready.
//!
//! That is the machine's lease. A machine that cannot run units has none, and the agent then keeps a lease of its own.
//! The lease does not depend on the engine, because containers keep running without the engine and must not be
//! replaced. Two more records are published beside the description. The first holds the node's problems from `docker
//! info`, so that `docker node inspect` can show them. The second tells the schedulers what plain containers have
//! reserved. A machine that can hold copies of replicated volumes also says how much room it has for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine_node_api::{DISK_FULL, encryption};
use kv_client::{Client, LeaseKeeper, Txn, op};
use serde::Deserialize;
use swarm_api::agent::Presence;
use swarm_api::{EngineDescription, NodeDescription, Platform, Plugin, Resources};
use swarm_core::placement::Reservation;
use swarm_store::{encode, keys};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::network::encryption::has_wireguard;
use crate::{Agent, RETRY, STORE_RETRIES, reserved, retry};

/// How often the description is read again: labels and the host name can change. On a manager, the engine's answer
/// takes several reads from the store.
const REFRESH: Duration = Duration::from_secs(30);
/// How often the description is read again while something is wrong.
const RECHECK: Duration = Duration::from_secs(2);
/// How long the agent waits for the machine's lease. The previous lease lasts at least 3.75 s after it was dropped.
const LEASE_WAIT: Duration = Duration::from_secs(1);

/// How many leading bits of the free space are published. The rest would change with every line of a log.
const ROOM_BITS: u32 = 6;

/// What is published beside the description, and read at the same time.
#[derive(Clone, Default, PartialEq)]
struct Notes {
    problem: String,
    room: Option<u64>,
}

/// The part of `docker info` that describes a node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Info {
    name: String,
    architecture: String,
    #[serde(rename = "OSType")]
    os: String,
    #[serde(rename = "NCPU")]
    cpus: i64,
    mem_total: i64,
    server_version: String,
    labels: Option<Vec<String>>,
    plugins: BTreeMap<String, Option<Vec<String>>>,
    generic_resources: Option<Vec<swarm_api::GenericResource>>,
    swarm: SwarmInfo,
    warnings: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SwarmInfo {
    error: String,
}

/// Publishes the node's description and keeps its lease alive. Never returns.
pub(crate) async fn keep(agent: &Agent, client: &Client) {
    // Count the reservations before announcing the node, so that a restart of the agent does not briefly free them.
    let (previous, counted) = tokio::join!(
        retry(|| stored(&agent.config.machine, client)),
        timeout(RETRY, reserved::count(&agent.engine)),
    );
    if previous.is_none() {
        // The leader should know a new node's volumes before it places tasks there. A slow engine must not keep the node
        // out of the swarm, so the result is ignored.
        let _ = timeout(RECHECK, agent.volumes.is_reported.subscribe().wait_for(|it| *it)).await;
    }
    let (total, totals) = watch::channel(counted.ok().and_then(Result::ok).unwrap_or_default());
    // Use the description that the previous agent announced until the engine answers.
    let (latest, changes) = watch::channel(previous);
    let notes = watch::Sender::default();
    tokio::join!(
        describe(agent, latest, &notes),
        reserved::follow(agent, total),
        announce(agent, client, changes, notes.subscribe(), totals)
    );
}

pub(crate) async fn stored(machine: &str, client: &Client) -> kv_client::Result<Option<Presence>> {
    Ok(client.get(keys::presence(machine)).await?.and_then(|pair| serde_json::from_slice(&pair.value).ok()))
}

async fn describe(agent: &Agent, latest: watch::Sender<Option<Presence>>, notes: &watch::Sender<Notes>) {
    let mut engine = agent.engine_down.subscribe();
    loop {
        let Ok(info) = agent.engine.client.json::<Info>(&engine_client::Request::get("/info")).await else {
            sleep(RETRY).await;
            continue;
        };
        let found = Notes { problem: info.problem(), room: room() };
        let pause = if found.problem.is_empty() { REFRESH } else { RECHECK };
        notes.send_if_modified(|known| std::mem::replace(known, found) != *known);
        let presence = Presence {
            description: info.into_description(),
            addr: agent.config.address.to_string(),
            data_path_addr: agent.config.data_address.to_string(),
            ..Presence::default()
        };
        latest.send_if_modified(|latest| latest.replace(presence) != *latest);
        // An engine that has restarted may have other labels.
        let _ = timeout(pause, engine.changed()).await;
    }
}

/// Returns the bytes that copies of replicated volumes may take, rounded down.
fn room() -> Option<u64> {
    if !drbd_device::is_available() {
        return None;
    }
    let bytes = drbd_device::backing::room("/var/lib".as_ref()).ok()?;
    let dropped = (u64::BITS - bytes.leading_zeros()).saturating_sub(ROOM_BITS);
    Some(bytes >> dropped << dropped)
}

async fn announce(
    agent: &Agent,
    client: &Client,
    mut changes: watch::Receiver<Option<Presence>>,
    mut all_notes: watch::Receiver<Notes>,
    mut totals: watch::Receiver<Reservation>,
) {
    let mut engine = agent.engine_down.subscribe();
    let mut resumed = client.resumed();
    let mut machine_lease = agent.machine_lease.clone();
    loop {
        let lease = choose_lease(agent, client, &mut machine_lease).await;
        let mut retries = STORE_RETRIES;
        while !lease.is_lost() {
            let engine_down = *engine.borrow_and_update();
            let presence = changes.borrow_and_update().clone().map(|it| Presence { engine_down, ..it });
            let notes = all_notes.borrow_and_update().clone();
            let total = *totals.borrow_and_update();
            if let Some(presence) = presence
                && let Err(error) = publish(agent, client, &presence, notes, total, lease.id()).await
            {
                tracing::debug!(%error, "could not announce the node");
                sleep(retries.pause()).await;
                continue;
            }
            retries.reset();
            tokio::select! {
                Ok(()) = machine_lease.changed() => break,
                _ = lease.lost() => {}
                _ = changes.changed() => {}
                _ = engine.changed() => {}
                _ = all_notes.changed() => {}
                _ = totals.changed() => {}
                // The store may have been restored.
                _ = resumed.changed() => {}
            }
        }
    }
}

/// Returns the machine's lease, or a new lease if the machine has none.
async fn choose_lease(
    agent: &Agent,
    client: &Client,
    machine_lease: &mut watch::Receiver<Option<Arc<LeaseKeeper>>>,
) -> Arc<LeaseKeeper> {
    let own = async {
        // A machine that has lost its lease is usually about to get the next one.
        if agent.machine_lease.has_changed().is_ok() {
            sleep(LEASE_WAIT).await;
        }
        retry(|| client.lease(agent.ttl)).await
    };
    let shared = async {
        let found = machine_lease.wait_for(|lease| lease.as_ref().is_some_and(|it| !it.is_lost())).await;
        found.ok()?.clone()
    };
    tokio::select! {
        biased;
        Some(lease) = shared => lease,
        lease = own => Arc::new(lease),
    }
}

async fn publish(
    agent: &Agent,
    client: &Client,
    presence: &Presence,
    Notes { problem, room }: Notes,
    total: Reservation,
    lease: i64,
) -> kv_client::Result<()> {
    let machine = &agent.config.machine;
    let key = format!("{}problem", keys::written_by(machine));
    let problem =
        if problem.is_empty() { op::delete(key) } else { op::put_leased(key, encode(&problem), lease) };
    let key = keys::containers(machine);
    let containers = if total == Reservation::default() {
        op::delete(key)
    } else {
        op::put_leased(key, encode(&total), lease)
    };
    let presence = op::put_leased(keys::presence(machine), encode(presence), lease);
    let room =
        room.map(|bytes| op::put_leased(format!("{}room", keys::written_by(machine)), encode(&bytes), lease));
    client.txn(Txn::new().then([presence, problem, containers]).then(room)).await.map(drop)
}

impl Info {
    /// Describes what is wrong with the node, or returns an empty string.
    fn problem(&self) -> String {
        let full = self.warnings.iter().flatten().filter(|warning| warning.starts_with(DISK_FULL));
        let full = full.map(|warning| warning.trim_start_matches("WARNING: "));
        Vec::from_iter(full.chain([self.swarm.error.as_str()])).join(" ").trim().to_owned()
    }

    fn into_description(self) -> NodeDescription {
        let overlays = ["overlay"].into_iter().chain(has_wireguard().then_some(encryption::PLUGIN));
        let mut plugins: Vec<_> =
            overlays.map(|name| Plugin { kind: "Network".into(), name: name.into() }).collect();
        for (kind, names) in self.plugins {
            plugins.extend(names.into_iter().flatten().map(|name| Plugin { kind: kind.clone(), name }));
        }
        plugins.push(swarm_api::settings::plugin());
        plugins.extend(drbd_device::is_available().then(swarm_core::volumes::replication_plugin));
        plugins.sort_by(|one, other| (&one.kind, &one.name).cmp(&(&other.kind, &other.name)));
        plugins.dedup();
        let labels = self.labels.iter().flatten().filter_map(|label| label.split_once('='));
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        NodeDescription {
            hostname: self.name,
            platform: Platform { architecture: self.architecture, os: self.os },
            resources: Resources {
                nano_cpus: self.cpus * 1_000_000_000,
                memory_bytes: self.mem_total,
                generic_resources: self.generic_resources.unwrap_or_default(),
            },
            engine: EngineDescription { engine_version: self.server_version, labels, plugins },
            ..NodeDescription::default()
        }
    }
}
