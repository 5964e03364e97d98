//! The cluster's scheduler, which runs while this machine is the leader. It applies changes to the view and writes the
//! resulting moves. A single loop alternates between placing units and placing swarm tasks, so that neither takes
//! capacity that the other has just reserved. Both also respect the capacity that nodes report as reserved for the
//! cluster endpoint's containers.
//!
//! Only the leader has a lease for the leadership; the other candidates watch its key. That lease lasts 3 s. A
//! machine's lease lasts 5 s and is renewed four times in that period, so it always outlasts the scheduler's lease. If
//! an outage of the store is long enough to expire a machine's lease, the scheduler has therefore already lost its
//! leadership. The next scheduler sees the outage in its own machine's lease, and waits for machines to return. That is
//! why a kv outage moves no units. Changing one TTL without the other breaks this guarantee.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use fleet_registry::{Change, Lead, Registry, RegistryError};
use swarm_control::Leader;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::departures::Departures;
use crate::member::LeaseView;
use crate::metrics::Metrics;
use crate::swarm::Node;
use crate::view::View;

/// The TTL of the leader's lease. It is shorter than the minimum time left on a machine's lease. A dead leader is
/// therefore replaced before its machine counts as lost, and a store outage ends the leadership before any machine's
/// lease expires.
const LEAD_TTL: Duration = Duration::from_secs(3);
/// The longest TTL that [`longer_lead_ttl`] chooses. No unit is scheduled for this long after a leader has died.
const MAX_LEAD_TTL: Duration = Duration::from_secs(15);
const RETRIES: Backoff = Backoff::from_millis(500, 2000);
/// A leadership that has lasted this long counts as a success, and resets the backoff.
const SUCCESSFUL_LEAD: Duration = Duration::from_secs(30);
/// The window in which changes are batched. Batching saves work, because a machine handles a batch of units almost as
/// cheaply as a single unit.
const DEBOUNCE: Duration = Duration::from_millis(5);
/// The longest that a change waits when changes arrive continuously.
const LONGEST_DEBOUNCE: Duration = Duration::from_millis(500);

/// Schedules units whenever this machine wins the election, until it is cancelled.
pub async fn run(
    registry: Registry,
    machine: String,
    interval: Duration,
    grace: Duration,
    metrics: Arc<Metrics>,
) {
    // The caller has not registered a machine with this client, so another lease must reveal the store's outages.
    let (lease_in, lease) = watch::channel(None);
    let keep_lease = async {
        let mut retries = RETRIES;
        loop {
            if let Ok(lease) = registry.machine_lease(grace).await.map(Arc::new) {
                lease_in.send_replace(Some(Arc::clone(&lease)));
                lease.lost().await;
            }
            tokio::time::sleep(retries.pause()).await;
        }
    };
    let machine = Machine { id: machine, ttl: watch::channel(grace).1, lease };
    tokio::join!(keep_lease, campaign(registry.clone(), machine, interval, metrics, None));
}

/// The machine on which a scheduler runs.
pub(crate) struct Machine {
    pub(crate) id: String,
    /// The TTL of a machine's lease, which is also the time that machines get to return after an outage.
    pub(crate) ttl: watch::Receiver<Duration>,
    pub(crate) lease: LeaseView,
}

/// Schedules units like [`run`]. With a `node`, it also reconciles the swarm's tasks and images.
pub(crate) async fn campaign(
    registry: Registry,
    Machine { id: machine, ttl: mut machine_ttl, lease }: Machine,
    interval: Duration,
    metrics: Arc<Metrics>,
    node: Option<Arc<Node>>,
) {
    // After an outage of the store, machines need time to register again, and their units must not be moved meanwhile.
    // An outage that expires a machine's lease is noticed here, because it first ends the shorter leadership lease or
    // delays the renewals of this machine's lease. The daemon's start also counts as trouble, since the daemon may have
    // been part of an outage.
    let mut troubled = Instant::now();
    let mut ttl = LEAD_TTL;
    let mut retries = RETRIES;
    loop {
        let outcome = registry.lead(&machine, ttl).await;
        let grace = *machine_ttl.borrow();
        match outcome {
            Ok(lead) => {
                tracing::info!(machine = %machine, fence = lead.fence(), "scheduler leads");
                metrics.leads();
                let began = Instant::now();
                troubled = troubled.max(lease.borrow().as_ref().map_or(began, |lease| lease.steady_since()));
                let remaining_grace = grace.saturating_sub(troubled.elapsed());
                let swarm = node
                    .as_ref()
                    .map(|node| Leader::new(node.control.clone(), lead.ownership().clone(), remaining_grace));
                // The set ends its tasks when it is dropped.
                let mut duties = JoinSet::new();
                if let Some(node) = &node {
                    duties.spawn(Arc::clone(node).keep_images());
                    duties.spawn(Arc::clone(node).lead_duties());
                }
                // The leadership must go on expiring before a machine's lease does.
                let is_too_long = async {
                    drop(machine_ttl.wait_for(|it| longer_lead_ttl(ttl, *it) < ttl).await.ok()?);
                    Some(())
                };
                let ended = tokio::select! {
                    ended = schedule(&registry, &lead, interval, troubled + grace, &metrics, swarm) => ended,
                    Some(()) = is_too_long => Ok(()),
                };
                drop(duties);
                if began.elapsed() > SUCCESSFUL_LEAD {
                    retries.reset();
                }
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
        ttl = longer_lead_ttl(ttl, *machine_ttl.borrow());
        tokio::time::sleep(retries.pause()).await;
    }
}

/// Doubles the TTL of the leader's lease, up to a limit. The caller uses this after a lost leadership or a failed
/// election, because an overloaded machine cannot renew a short lease in time, and would never finish a pass. The limit
/// ensures that the leader's lease still expires before a machine's lease does. With the default `agent_ttl`, it leaves
/// no room for an increase.
fn longer_lead_ttl(ttl: Duration, agent_ttl: Duration) -> Duration {
    let limit = Duration::from_secs(agent_ttl.as_secs() / 2).clamp(LEAD_TTL, MAX_LEAD_TTL);
    limit.min(ttl * 2)
}

/// Schedules until the leadership is lost or an error invalidates the view. Absent machines keep their units during a
/// grace period.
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
        // Without a change, a pass that found nothing to do would find nothing again.
        let mut again = waits.then_some(patient_until);
        if !waits {
            let began = Instant::now();
            let mut moves = view.moves();
            departures.amend(&mut moves, registry).await?;
            if let Err(error) = registry.apply_moves(&moves, lead).await {
                metrics.tasks_failed(moves.len());
                return Err(error);
            }
            metrics.pass(moves.len(), began.elapsed());
            again = (!moves.is_empty()).then(|| Instant::now() + interval);
        }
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
            () = tokio::time::sleep_until(again.unwrap_or(patient_until)), if again.is_some() => {}
            () = tasks_are_due(swarm.as_mut()) => {}
        }
    }
}

/// Returns the machines that are being drained for a restart rather than by an operator. The reason for each drain is
/// read from the store only once, and then cached in `view`.
async fn restarting(registry: &Registry, view: &mut View) -> Result<BTreeSet<String>, RegistryError> {
    for machine in &view.draining {
        if !view.is_restart.contains_key(machine) {
            let is_restart = !fleet_lock::is_drained_by_operator(registry, machine).await?;
            view.is_restart.insert(machine.clone(), is_restart);
        }
    }
    Ok(view.draining.iter().filter(|machine| view.is_restart[*machine]).cloned().collect())
}

/// Builds a new leader's state from the registry's contents.
fn take_over(contents: Vec<Change>) -> (View, Departures) {
    let mut view = View::default();
    let mut departures = Departures::default();
    let mut reported = Vec::new();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_lead_lengthens_the_next_only_as_far_as_agent_ttl_allows() {
        for (ttl, agent_ttl, expected) in [(3, 5, 3), (3, 9, 4), (3, 30, 6), (12, 30, 15), (15, 120, 15)] {
            let next = longer_lead_ttl(Duration::from_secs(ttl), Duration::from_secs(agent_ttl));
            assert_eq!(next, Duration::from_secs(expected), "{ttl} s with an agent_ttl of {agent_ttl} s");
        }
    }
}
