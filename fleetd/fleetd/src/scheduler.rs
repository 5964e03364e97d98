//! The scheduler of the cluster, while this machine leads: feeds what changes into the view, writes
//! the moves that come out. Units and swarm tasks are placed in turn by one loop, so that neither takes capacity
//! that the other has just reserved. Both leave alone what nodes report for the cluster endpoint's containers.
//!
//! The scheduler's lease (3 s) ends before a machine's (5 s, renewed four times) can. An outage long enough to cost
//! a machine its lease costs the scheduler's first, and the next scheduler waits for machines to return. That is
//! why a kv outage moves nothing; changing one lease without the other breaks it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fleet_registry::{Change, Lead, Registry, RegistryError};
use swarm_control::{Control, Leader};
use tokio::time::Instant;

use crate::departures::Departures;
use crate::metrics::Metrics;
use crate::view::View;

/// So short that it is over before the least that a machine's lease can have left, so that a leader that
/// dies with its machine is replaced before the machine is given up, and an outage costs the lead first.
const LEAD_TTL: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// Changes that come close together are decided together: what a machine gets at once costs it little more
/// than one unit.
const DEBOUNCE: Duration = Duration::from_millis(5);
/// Where changes never cease, no change waits longer than this.
const LONGEST_DEBOUNCE: Duration = Duration::from_millis(500);

/// Schedules units whenever this machine wins the election, until it is cancelled.
pub async fn run(
    registry: Registry,
    machine: String,
    interval: Duration,
    grace: Duration,
    metrics: Arc<Metrics>,
) {
    campaign(registry, machine, interval, grace, metrics, None).await;
}

/// As [`run`], and reconciles the swarm's tasks too.
pub(crate) async fn run_with_swarm(
    registry: Registry,
    machine: String,
    interval: Duration,
    grace: Duration,
    metrics: Arc<Metrics>,
    control: Control,
) {
    campaign(registry, machine, interval, grace, metrics, Some(control)).await;
}

async fn campaign(
    registry: Registry,
    machine: String,
    interval: Duration,
    grace: Duration,
    metrics: Arc<Metrics>,
    control: Option<Control>,
) {
    // After an outage of the store, machines may not have come back yet: that is no reason to move
    // their units. An outage that costs a machine its lease costs the shorter lead first, or the wait
    // for it; and a daemon that has just begun may have been part of the outage.
    let mut troubled = Instant::now();
    loop {
        match registry.lead(&machine, LEAD_TTL).await {
            Ok(lead) => {
                tracing::info!(machine = %machine, fence = lead.fence(), "scheduler leads");
                metrics.leads();
                let remaining_grace = grace.saturating_sub(troubled.elapsed());
                let swarm = control
                    .clone()
                    .map(|control| Leader::new(control, lead.ownership().clone(), remaining_grace));
                let ended = schedule(&registry, &lead, interval, troubled + grace, &metrics, swarm).await;
                troubled = Instant::now();
                metrics.leads_no_more();
                if let Err(error) = ended {
                    metrics.pass_failed();
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(machine = %machine, error, "scheduler gives up its lead");
                }
                lead.resign().await;
            }
            Err(error) => {
                troubled = Instant::now();
                tracing::debug!(machine = %machine, error = &error as &dyn std::error::Error, "no lead yet");
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Schedules until the lead is lost or something fails; then the view is not to be trusted any more.
/// Until a time it is patient with machines that are not there.
async fn schedule(
    registry: &Registry,
    lead: &Lead,
    interval: Duration,
    patient_until: Instant,
    metrics: &Metrics,
    mut swarm: Option<Leader>,
) -> Result<(), RegistryError> {
    let contents = registry.contents().await?;
    let mut watch = registry.watch_all(contents.revision).await?.without_states();
    let (mut view, mut departures) = take_over(contents.changes);
    loop {
        if let Some(swarm) = &mut swarm {
            swarm.set_restarting(restarting(registry, &mut view).await?);
            view.set_reserved_by_tasks(swarm.pass(view.for_swarm()).await);
        }
        let waits = Instant::now() < patient_until && !view.absent_machines().is_empty();
        if !waits {
            let began = Instant::now();
            let mut moves = view.moves();
            departures.amend(&mut moves, registry).await?;
            if let Err(error) = registry.apply_moves(&moves, lead).await {
                metrics.tasks_failed(moves.len());
                return Err(error);
            }
            metrics.pass(moves.len(), began.elapsed());
        }
        let again = if waits { patient_until } else { Instant::now() + interval };
        tokio::select! {
            () = lead.lost() => return Err(RegistryError::Deposed),
            changes = watch.next() => {
                changes?.changes.into_iter().for_each(|change| view.apply(change));
                let began = Instant::now();
                while began.elapsed() < LONGEST_DEBOUNCE
                    && let Ok(more) = tokio::time::timeout(DEBOUNCE, watch.next()).await
                {
                    more?.changes.into_iter().for_each(|change| view.apply(change));
                }
            }
            () = tokio::time::sleep_until(again) => {}
            () = tasks_are_due(swarm.as_mut()) => {}
        }
    }
}

/// The machines that are drained only for a restart. The reason for each drain is read once.
async fn restarting(registry: &Registry, view: &mut View) -> Result<BTreeSet<String>, RegistryError> {
    for machine in &view.draining {
        if !view.is_restart.contains_key(machine) {
            let is_restart = !fleet_lock::is_drained_by_operator(registry, machine).await?;
            view.is_restart.insert(machine.clone(), is_restart);
        }
    }
    Ok(view.draining.iter().filter(|machine| view.is_restart[*machine]).cloned().collect())
}

/// What a new leader knows.
fn take_over(contents: Vec<Change>) -> (View, Departures) {
    let (mut view, mut departures, mut reported) = (View::default(), Departures::default(), Vec::new());
    for change in contents {
        match change {
            Change::State(machine, unit, _) => reported.push((machine, unit)),
            change => view.apply(change),
        }
    }
    for (machine, unit) in reported {
        if view.cluster.machine_of(&unit).is_none_or(|assigned| assigned.0 != machine) {
            departures.add(&unit, &machine);
        }
    }
    (view, departures)
}

async fn tasks_are_due(swarm: Option<&mut Leader>) {
    match swarm {
        Some(swarm) => swarm.wait().await,
        None => std::future::pending().await,
    }
}
