//! Notices machines that appear, change and disappear.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Nanos, SECOND, Timestamp};

use super::Pass;
use crate::{Change, NodeHealth, NodeRecord};

/// How long a machine may be without a lease before its tasks are replaced.
const GRACE: Nanos = 2 * SECOND;

/// Not stored: a new leader starts the grace period again.
#[derive(Debug)]
pub(super) struct Liveness {
    patient_until: Timestamp,
    missing_since: BTreeMap<String, Timestamp>,
}

impl Liveness {
    pub(super) fn new(patient_until: Timestamp) -> Self {
        Self { patient_until, missing_since: BTreeMap::new() }
    }

    pub(super) fn check(&mut self, pass: &mut Pass<'_>, draining: &BTreeSet<String>) {
        let state = pass.state;
        self.missing_since
            .retain(|machine, _| state.nodes.contains_key(machine) && !state.presences.contains_key(machine));
        for machine in state.presences.keys() {
            if !state.nodes.contains_key(machine) && !state.removed.contains(machine) {
                let node = NodeRecord {
                    created_at: pass.now,
                    updated_at: pass.now,
                    provisional: true,
                    ..NodeRecord::default()
                };
                pass.write(Change::Node(machine.clone(), Some(node)));
            }
        }
        for machine in state.nodes.keys() {
            if let Some(health) = self.new_health(pass, machine, draining.contains(machine)) {
                pass.write(Change::Health(machine.clone(), Some(health)));
            }
        }
        for machine in state.health.keys().filter(|machine| !state.nodes.contains_key(*machine)) {
            pass.write(Change::Health(machine.clone(), None));
        }
    }

    fn new_health(&mut self, pass: &mut Pass<'_>, machine: &str, draining: bool) -> Option<NodeHealth> {
        let known = pass.state.health.get(machine);
        if let Some(presence) = pass.state.presences.get(machine) {
            let has_changed = known.is_none_or(|known| {
                known.down || known.draining != draining || known.last_presence != *presence
            });
            return has_changed.then(|| NodeHealth {
                last_presence: presence.clone(),
                down: false,
                draining,
            });
        }
        let known = known.filter(|known| !known.down)?;
        let since = *self.missing_since.entry(machine.to_owned()).or_insert(pass.now);
        pass.has_reached(self.patient_until.max(since + GRACE))
            .then(|| NodeHealth { down: true, ..known.clone() })
    }
}
