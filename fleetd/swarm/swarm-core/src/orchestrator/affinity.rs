//! Whether a replica is bound to the node that has its data, or may start elsewhere with empty volumes.
//!
//! A node that restarts looks like a lost one until it is back, so it gets much more time than other tasks give it.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Availability, Nanos, SECOND, Timestamp};

use super::Pass;
use crate::homes::{self, Location};
use crate::placement::Constraint;
use crate::volumes::Policy;
use crate::{TaskRecord, platforms};

/// For a node that fell silent.
const SILENT_GRACE: Nanos = 60 * SECOND;
/// For a node that announced its stop, or whose engine does not answer. A server's firmware alone can take minutes.
const STOPPED_GRACE: Nanos = 600 * SECOND;
/// A node that is missed so early in a term may have stopped with the managers, and could not announce that.
const EARLY: Nanos = 30 * SECOND;

/// Since when nodes cannot start tasks. Not stored: a new leader starts the grace period again.
#[derive(Debug, Default)]
pub(super) struct Absences {
    since: BTreeMap<String, Timestamp>,
    term_began: Option<Timestamp>,
}

impl Absences {
    /// The nodes that are lost, or that an operator drains. One that holds the restart lock is not lost.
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
            // A long heartbeat period may allow a silent node even more.
            if pass.has_reached(since + grace) && (has_stopped || state.is_down(machine)) {
                given_up.insert(machine.clone());
            }
        }
        given_up
    }
}

/// The only place where a task may run, if its data binds it to one.
pub(super) fn required_location<'a>(pass: &Pass<'a>, task: &TaskRecord) -> Option<&'a Location> {
    let state = pass.state;
    let location = homes::location(state, pass.homes, task)?;
    let machine = location.machine.as_str();
    let can_return = !pass.given_up.contains(machine)
        && state.satisfies(machine, &Constraint::all_of(&task.spec))
        && platforms::allows(state, &task.spec, machine);
    (can_return || homes::policy(state, task) == Policy::Wait).then_some(location)
}
