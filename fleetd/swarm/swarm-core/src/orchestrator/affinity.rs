//! Decides whether a replica must stay on the node that has its data, or may start on another node with empty volumes.
//!
//! Most replicas with data wait for their node without a limit. The grace periods apply to the others. A restarting
//! node looks lost until it is back, so these too wait much longer for their node than tasks without data do.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Availability, Nanos, SECOND, Timestamp};

use super::draft::Draft;
use super::{Pass, restart};
use crate::homes::{self, Location};
use crate::placement::Constraint;
use crate::volumes::{self, Locator, Site};
use crate::{TaskRecord, platforms};

/// The grace period for a node that stopped responding without notice.
const SILENT_GRACE: Nanos = 60 * SECOND;
/// The grace period for a node that announced its stop, or whose engine does not answer. It is long because a server
/// can spend minutes in its firmware alone when it restarts.
const STOPPED_GRACE: Nanos = 600 * SECOND;
/// The length of the initial period of a leader's term. A node that goes missing within this period may have stopped
/// together with the managers, in which case it had no chance to announce its stop.
const EARLY: Nanos = 30 * SECOND;

/// Records when each absent node became unable to start tasks. These times are not stored, so a new leader restarts the
/// grace period.
#[derive(Debug, Default)]
pub(super) struct Absences {
    since: BTreeMap<String, Timestamp>,
    term_began: Option<Timestamp>,
}

impl Absences {
    /// Returns the nodes that an operator has drained, and the nodes that have been absent for longer than their grace
    /// period. Replicas with data on these nodes should stop waiting for them. A node in `restarting`, which holds the
    /// restart lock, does not count as absent.
    pub(super) fn given_up(
        &mut self,
        pass: &mut Pass<'_>,
        draining: &BTreeSet<String>,
        restarting: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let state = pass.state;
        let term_began = *self.term_began.get_or_insert(pass.now);
        let known = std::mem::take(&mut self.since);
        let mut given_up = BTreeSet::new();
        for (machine, node) in &state.nodes {
            let is_restarting = restarting.contains(machine);
            if node.spec.availability == Availability::Drain || draining.contains(machine) && !is_restarting {
                given_up.insert(machine.clone());
            }
            if is_restarting || state.can_start_tasks(machine) {
                continue;
            }
            let since = known.get(machine).map_or(pass.now, |since| pass.now.min(*since));
            self.since.insert(machine.clone(), since);
            let has_stopped = state.presence(machine).is_some_and(|presence| presence.engine_down);
            let grace = if has_stopped || since < term_began + EARLY { STOPPED_GRACE } else { SILENT_GRACE };
            // With a long heartbeat period, a silent node may not count as down until after the grace period.
            if pass.has_reached(since + grace) && (has_stopped || state.is_down(machine)) {
                given_up.insert(machine.clone());
            }
        }
        given_up
    }

    /// Returns the nodes whose copies of replicated volumes should be rebuilt elsewhere. A rebuild copies everything, so
    /// a node always gets the time for a restart.
    pub(super) fn lost_holders(&self, pass: &mut Pass<'_>) -> BTreeSet<String> {
        let mut lost = BTreeSet::new();
        for (machine, since) in &self.since {
            let is_down =
                pass.state.is_down(machine) && volumes::replicated::is_holder(&pass.volumes, machine);
            if is_down && pass.has_reached(*since + STOPPED_GRACE) {
                lost.insert(machine.clone());
            }
        }
        lost
    }
}

/// Returns where a task's data lets it run, or `None` if it has no data.
pub(super) fn site(pass: &Pass<'_>, task: &TaskRecord) -> Option<Site> {
    let locator = Locator {
        state: pass.state,
        homes: pass.homes,
        records: &pass.volumes,
        mismatches: &pass.mismatches,
    };
    locator.site(task, required_home(pass, task))
}

/// Whether a task's data keeps it from moving to another node.
pub(super) fn must_stay(pass: &Pass<'_>, task: &TaskRecord) -> bool {
    matches!(site(pass, task), Some(Site::On(_) | Site::Nowhere(_)))
}

/// Returns the location to which a task's replica must return, if there is one.
fn required_home<'a>(pass: &Pass<'a>, task: &TaskRecord) -> Option<&'a Location> {
    let state = pass.state;
    let location = homes::location(state, pass.homes, task)?;
    let machine = location.machine.as_str();
    let can_return = !pass.given_up.contains(machine)
        && state.satisfies(machine, &Constraint::all_of(&task.spec))
        && platforms::allows(state, &task.spec, machine);
    (can_return || homes::policy(state, task).waits()).then_some(location)
}

/// Stops the tasks whose volume is being moved or restored, and those that run beside their volume instead of on it.
/// Their replacements wait until they can have the volume.
pub(super) fn stop_for_volumes(pass: &mut Pass<'_>, draft: &mut Draft<'_>) {
    let state = pass.state;
    let mut held = BTreeSet::from_iter(volumes::strays(state, &pass.volumes).iter().map(|it| it.id.clone()));
    if let Some(is_held) = volumes::is_held_by_transfer(state, &pass.volumes) {
        held.extend(draft.tasks().filter(|task| is_held(task)).map(|task| task.id.clone()));
    }
    let deposed =
        draft.tasks().filter(|task| task.is_live() && volumes::replicated::must_stop(&pass.volumes, task));
    held.extend(deposed.map(|task| task.id.clone()));
    if held.is_empty() {
        return;
    }
    for (id, slots) in &mut draft.services {
        let Some(service) = state.services.get(*id) else { continue };
        for tasks in slots.values_mut() {
            for index in 0..tasks.len() {
                if tasks[index].is_live() && held.contains(&tasks[index].id) {
                    restart::evict(pass, service, tasks, index);
                }
            }
        }
    }
}
