//! Keeps the engine's volumes in line with the cluster's records, and reports them to the store.
//!
//! The watch of the records and the engine's events only show that there may be work. Each change rests on records that
//! were read from a quorum after the engine's volumes were listed, because a watch that lags could take a new directory
//! for a leftover. `plan` decides the changes, `admission` and `declared` whether a task may use its volumes, and
//! `inventory` and `clearance` what the leader learns. `claims` makes Kubernetes' directories look like further volumes
//! of the engine.

mod admission;
mod claims;
mod clearance;
mod declared;
mod inventory;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use engine_client::{Event, Request};
use engine_node_api::TASK_LABEL;
use engine_node_api::volumes::{Change, Holdings};
use http::{Method, StatusCode};
use kv_client::Client;
use swarm_api::agent::Assignment;
use swarm_api::volumes::{
    Clearance, Inventory, KUBERNETES_PREFIX, Origin, Phase, Transfer, TransferReport, Volume,
};
use swarm_store::{encode, keys};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep};

use crate::engine::{Engine, EngineError, Result, found, invalid};
use crate::{Agent, RETRY, retry};
pub(crate) use admission::Moment;
use admission::Verdict;
use claims::Directories;
pub(crate) use declared::{require_former_data, require_sole_writer};

/// How often a change that failed is tried again.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// How often Kubernetes' directories are looked at while nothing is under way. No event reports their changes.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(20);
const SWEEP_INTERVAL: Duration = Duration::from_hours(1);
/// How long a task waits for a transfer, or for other containers to release a volume.
const TASK_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster's volumes, by id.
type Records = BTreeMap<String, Volume>;
/// Why changes failed, by the volume's name.
type Errors = BTreeMap<String, String>;

/// What the tasks' runners share with the loop in [`run`].
#[derive(Default)]
pub(crate) struct Volumes {
    /// Held from a read of the records until the changes that follow from it are made. It guards the errors of the last
    /// round, so that each is logged once.
    turn: Mutex<Errors>,
    /// Signals that the engine's volumes may have changed.
    changed: Notify,
    /// The records as the watch last showed them.
    records: watch::Sender<Arc<Records>>,
    /// Held while a task starts that must be its service's only writer of a volume.
    exclusive_start: Mutex<()>,
    /// Signals that a staging directory was discarded.
    discarded: Notify,
    /// Whether the store has had this agent's inventory.
    pub(crate) is_reported: watch::Sender<bool>,
}

/// The state after a round of changes.
struct Round {
    records: Records,
    /// The engine's volumes, or `None` if the engine is too old to mark them.
    holdings: Option<Holdings>,
    errors: Errors,
    clearances: BTreeMap<String, Clearance>,
}

/// Returns the directory that holds a volume's data on this machine.
///
/// # Errors
/// Fails unless the directory has the record's mark. Also fails for a volume with driver options, whose data is not in
/// the engine's directory.
pub async fn data_directory(
    engine_socket: &Path,
    volume: &Volume,
) -> std::result::Result<PathBuf, EngineError> {
    let name = &volume.name;
    let mut holdings = holdings(&Engine::new(engine_socket)).await?.ok_or_else(engine_is_old)?;
    match holdings.volumes.remove(name) {
        None => Err(invalid(format!("volume {name} does not exist on {}", volume.hostname))),
        Some(held) if held.mark() != Some(&plan::mark(volume)) => Err(invalid(format!(
            "the volume {name} on {} is not the one that the cluster has on record",
            volume.hostname
        ))),
        Some(held) if !held.options.is_empty() => {
            Err(invalid(format!("volume {name} has driver options, so the engine does not hold its data")))
        }
        Some(held) => Ok(held.path),
    }
}

/// Returns a directory on the filesystem of the engine's volumes, and creates it if necessary. The caller cleans it up.
pub async fn staging_directory(
    engine_socket: &Path,
    name: &str,
) -> std::result::Result<PathBuf, EngineError> {
    let request = Request::new(Method::PUT, format!("/_node/staging/{name}"));
    found(Engine::new(engine_socket).client.json(&request).await)?.ok_or_else(engine_is_old)
}

/// Returns the staging directory that a transfer fills, and creates it if necessary.
pub async fn transfer_directory(
    engine_socket: &Path,
    volume: &Volume,
    transfer: &Transfer,
) -> std::result::Result<PathBuf, EngineError> {
    let name = plan::staging_name(transfer, volume);
    if volume.persistent_volume().is_some() {
        return blocking(move || Directories::default().stage(&name)).await;
    }
    staging_directory(engine_socket, &name).await
}

fn engine_is_old() -> EngineError {
    invalid("this machine's engine is too old to manage the cluster's volumes; upgrade the machine")
}

/// Waits until a task may use its volumes, and fails if it may not. Marks the volumes that its container has created.
/// Returns the records on which the decision rests.
pub(crate) async fn admit(agent: &Agent, assignment: &Assignment, moment: Moment) -> Result<Records> {
    if !has_named(assignment) {
        return Ok(Records::new());
    }
    let deadline = Instant::now() + TASK_TIMEOUT;
    loop {
        let Round { records, holdings, errors, .. } = reconcile(agent).await?;
        let Some(holdings) = holdings else {
            return require_existing(agent, assignment, &records).await.map(|()| records);
        };
        let view = plan::View { machine: &agent.config.machine, records: &records, holdings: &holdings };
        let verdict = match admission::judge(&view, &errors, assignment, moment) {
            Verdict::Admit => set_options(agent, &holdings, assignment, moment).await?,
            other => other,
        };
        match verdict {
            Verdict::Admit => return Ok(records),
            Verdict::Wait(_) if Instant::now() < deadline => sleep(2 * RETRY).await,
            Verdict::Wait(reason) | Verdict::Reject(reason) => {
                // No event reports a directory that was deleted by hand.
                agent.volumes.changed.notify_one();
                return Err(invalid(reason));
            }
        }
    }
}

/// Whether a task mounts any volume by name.
pub(crate) fn has_named(assignment: &Assignment) -> bool {
    admission::named_mounts(assignment).next().is_some()
}

/// Gives a task's volumes the driver options of its mounts. The engine reads them when a container starts.
async fn set_options(
    agent: &Agent,
    holdings: &Holdings,
    task: &Assignment,
    moment: Moment,
) -> Result<Verdict> {
    for change in admission::changed_options(holdings, task) {
        let name = change.volume().unwrap_or_default();
        match apply(&agent.engine, &change).await {
            Ok(()) => agent.volumes.changed.notify_one(),
            // The task that this one replaces may still run.
            Err(EngineError::Status(StatusCode::CONFLICT, _)) if moment == Moment::Create => {}
            Err(EngineError::Status(StatusCode::CONFLICT, _)) => {
                return Ok(Verdict::Wait(format!(
                    "the driver options of volume {name} cannot change while other containers use it: scale its \
                     services to 0 and back, or give the volume a new name"
                )));
            }
            Err(EngineError::Status(_, error)) => {
                return Ok(Verdict::Reject(format!(
                    "the driver options of volume {name} cannot change: {error}; undo the change, or give the \
                     volume a new name"
                )));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Verdict::Admit)
}

/// Keeps an engine without marks from creating a volume that should exist already.
async fn require_existing(agent: &Agent, assignment: &Assignment, records: &Records) -> Result<()> {
    for volume in records.values().filter(|volume| volume.machine == agent.config.machine) {
        let is_mounted = admission::named_mounts(assignment).any(|mount| mount.source == volume.name);
        if is_mounted && volume.origin != Origin::New {
            let request = Request::get(format!("/volumes/{}", volume.name));
            let answer = found(agent.engine.client.call(&request).await)?;
            answer.ok_or_else(|| invalid(admission::missing(volume)))?;
        }
    }
    Ok(())
}

/// Follows the records and the engine's volumes. Never returns.
pub(crate) async fn run(agent: &Agent, client: &Client) {
    tokio::join!(follow_engine(agent), follow_records(agent, client), sweep(agent));
}

async fn sweep(agent: &Agent) {
    loop {
        if let Err(error) = blocking(|| Directories::default().sweep(SystemTime::now())).await {
            tracing::warn!(%error, "could not delete old copies of volumes");
        }
        // Sweep again after a change, or when the time is up.
        let _ = tokio::time::timeout(SWEEP_INTERVAL, agent.volumes.discarded.notified()).await;
    }
}

async fn follow_engine(agent: &Agent) {
    let filters: [(&str, &[&str]); 2] =
        [("type", &["volume", "container"]), ("event", &["create", "start", "destroy"])];
    let request = Request::get("/events").with_filters(&filters);
    loop {
        // The supervisor of the tasks reports an engine that does not answer.
        if let Ok(mut events) = agent.engine.client.messages(&request).await {
            agent.volumes.changed.notify_one();
            while let Ok(Some(event)) = events.next::<Event>().await {
                if event.kind == "volume" || event.attribute(TASK_LABEL).is_some() {
                    agent.volumes.changed.notify_one();
                }
            }
        }
        sleep(RETRY).await;
    }
}

async fn follow_records(agent: &Agent, client: &Client) {
    let mut replica = agent.store.volumes();
    let mut resumed = client.resumed();
    let mut written = Written::default();
    replica.next().await;
    loop {
        let Some(table) = replica.current() else { return };
        let is_own_claim =
            |it: &Volume| it.machine == agent.config.machine && it.persistent_volume().is_some();
        let has_claims = table.volumes.values().any(is_own_claim);
        agent.volumes.records.send_replace(Arc::new(table.volumes.clone()));
        let is_settled = update(agent, client, &table.volumes, &mut written).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "could not update the engine's volumes");
            false
        });
        // Changes that come meanwhile share one round.
        sleep(RETRY / 5).await;
        tokio::select! {
            _ = replica.next() => {}
            () = agent.volumes.changed.notified() => {}
            // The store may have been restored.
            _ = resumed.changed() => written = Written::default(),
            () = sleep(REPAIR_INTERVAL), if !is_settled => {}
            () = sleep(DIRECTORY_INTERVAL), if has_claims => {}
        }
    }
}

/// Makes the changes that the records call for, and reports the result. Returns whether all of them succeeded.
async fn update(agent: &Agent, client: &Client, records: &Records, written: &mut Written) -> Result<bool> {
    let machine = &agent.config.machine;
    let mut holdings = holdings(&agent.engine).await?;
    let has_work = |holdings| !plan::changes(&plan::View { machine, records, holdings }).is_empty();
    let own = || records.values().filter(|volume| volume.machine == *machine);
    // Nothing reports the start of a plain container, the end of a pod, or a new directory of Kubernetes.
    let is_asked = own().any(|volume| clearance::awaiting(volume).is_some());
    let is_expected = own().any(|it| it.persistent_volume().is_some() && it.origin != Origin::Marked);
    let mut is_settled = !is_asked && !is_expected;
    let mut clearances = BTreeMap::new();
    if is_asked || holdings.as_ref().is_some_and(has_work) {
        let round = reconcile(agent).await?;
        for (key, report) in failed_installs(machine, &round) {
            written.set(client, key, Some(encode(&report))).await;
        }
        is_settled &= round.errors.is_empty();
        holdings = round.holdings;
        clearances = round.clearances;
    }
    let mut inventory: Option<Inventory> = holdings.as_ref().map(inventory::of);
    if let Some(inventory) = &mut inventory {
        inventory.clearances = clearances;
    }
    // No event reports a directory that is put back by hand either, so keep looking for a missing one.
    let is_missing = |volume: &Volume| {
        let is_absent = holdings.as_ref().is_some_and(|it| !it.volumes.contains_key(&volume.name));
        volume.machine == *machine && volume.origin == Origin::Marked && is_absent
    };
    is_settled &= !records.values().any(is_missing);
    written.set(client, keys::inventory(machine), inventory.as_ref().map(encode)).await;
    agent.volumes.is_reported.send_replace(true);
    Ok(is_settled)
}

/// Returns the reports, with their keys, that tell the user why a transfer does not end.
fn failed_installs(machine: &str, round: &Round) -> Vec<(String, TransferReport)> {
    let mut reports = Vec::new();
    for volume in round.records.values().filter(|volume| volume.machine == machine) {
        if let Some(transfer) = volume.transfer.as_ref().filter(|it| it.phase == Phase::Installing)
            && let Some(error) = round.errors.get(&volume.name)
        {
            let mut report = TransferReport::default();
            report.transfer.clone_from(&transfer.id);
            report.step = transfer.step;
            report.error.clone_from(error);
            reports.push((keys::transfer_report(machine, &volume.id), report));
        }
    }
    reports
}

/// Reads the records from a quorum, and makes the changes that they call for.
async fn reconcile(agent: &Agent) -> Result<Round> {
    let mut logged = agent.volumes.turn.lock().await;
    let before = holdings(&agent.engine).await?;
    let records = retry(|| agent.store.read_volumes()).await;
    let mut errors = Errors::new();
    let mut clearances = BTreeMap::new();
    let Some(before) = before else { return Ok(Round { records, holdings: None, errors, clearances }) };
    let view = plan::View { machine: &agent.config.machine, records: &records, holdings: &before };
    let changes = plan::changes(&view);
    for change in &changes {
        let name = change.volume().unwrap_or_default();
        match apply(&agent.engine, change).await {
            Ok(()) => agent.volumes.changed.notify_one(),
            Err(EngineError::Status(_, error)) => {
                if logged.get(name) != Some(&error) {
                    tracing::warn!(volume = name, %error, "could not change a volume, retrying");
                }
                errors.insert(name.to_owned(), error);
            }
            Err(error) => return Err(error),
        }
    }
    if changes.iter().any(|change| matches!(change, Change::DeleteStaging { .. })) {
        agent.volumes.discarded.notify_one();
    }
    logged.clone_from(&errors);
    let holdings = if changes.is_empty() { Some(before) } else { holdings(&agent.engine).await? };
    // The answers are given during this turn, so that no round with older records can open a directory afterwards.
    if let Some(holdings) = &holdings {
        let view = plan::View { machine: &agent.config.machine, records: &records, holdings };
        clearances = clearance::answers(&agent.engine, &view, &errors).await?;
    }
    Ok(Round { records, holdings, errors, clearances })
}

async fn holdings(engine: &Engine) -> Result<Option<Holdings>> {
    let Some(mut holdings) = found(engine.client.json(&Request::get("/_node/volumes")).await)? else {
        return Ok(None);
    };
    blocking(move || Directories::default().add_to(&mut holdings).map(|()| Some(holdings))).await
}

async fn apply(engine: &Engine, change: &Change) -> Result<()> {
    let mut change = change.clone();
    if let Change::Claim { claim, .. } | Change::Reclaim { claim, .. } | Change::Install { claim, .. } =
        &mut change
        && claim.secret.is_empty()
    {
        claim.secret = format!("{:032x}", rand::random::<u128>());
    }
    let is_for_kubernetes = change.volume().is_some_and(|name| name.starts_with(KUBERNETES_PREFIX));
    if !is_for_kubernetes {
        engine.send(Request::post("/_node/volumes"), &change).await?;
    }
    if is_for_kubernetes || matches!(change, Change::DeleteStaging { .. }) {
        blocking(move || Directories::default().change(&change)).await?;
    }
    Ok(())
}

/// Works with the directories of Kubernetes.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    let outcome = tokio::task::spawn_blocking(work).await.map_err(invalid)?;
    outcome.map_err(|error| invalid(format!("could not use the directory of a Kubernetes volume: {error}")))
}

/// The values that this machine's keys are known to have, so that only changes are written.
#[derive(Default)]
struct Written(BTreeMap<String, Option<Vec<u8>>>);

impl Written {
    async fn set(&mut self, client: &Client, key: String, value: Option<Vec<u8>>) {
        let stored = match self.0.remove(&key) {
            Some(stored) => stored,
            None => retry(|| client.get(key.clone())).await.map(|pair| pair.value.to_vec()),
        };
        match &value {
            _ if stored == value => {}
            Some(value) => drop(retry(|| client.put(key.clone(), value.clone())).await),
            None => drop(retry(|| client.delete(key.clone())).await),
        }
        self.0.insert(key, value);
    }
}
