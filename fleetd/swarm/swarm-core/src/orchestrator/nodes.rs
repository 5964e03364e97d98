//! Notices machines that appear, change and disappear.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Nanos, SECOND, Timestamp};

use super::Pass;
use crate::{Change, NodeHealth, NodeRecord, State};

/// How much longer machines get to return from an outage of the store if most of them are missing, as after a power cut.
/// They boot at different speeds, and the first one would otherwise get all tasks.
const BOOT_GRACE: Nanos = 30 * SECOND;

/// Tracks the machines that have lost contact. It is not stored, so a new leader restarts the grace period.
#[derive(Debug)]
pub(super) struct Liveness {
    patient_until: Timestamp,
    /// The end of the [`BOOT_GRACE`], if this term began after an outage.
    booting_until: Option<Timestamp>,
    missing_since: BTreeMap<String, Timestamp>,
}

impl Liveness {
    pub(super) fn new(patient_until: Timestamp) -> Self {
        Self { patient_until, booting_until: None, missing_since: BTreeMap::new() }
    }

    pub(super) fn check(&mut self, pass: &mut Pass<'_>, draining: &BTreeSet<String>) {
        let state = pass.state;
        self.update_patience(state, pass.now);
        self.missing_since
            .retain(|machine, _| state.nodes.contains_key(machine) && !state.presences.contains_key(machine));
        for (machine, presence) in &state.presences {
            if state.removed.contains(machine) {
                // The presence of an agent that intended to restart has no lease, so it must be deleted explicitly.
                if presence.engine_down {
                    pass.write(Change::Presence(machine.clone(), None));
                }
            } else if !state.nodes.contains_key(machine) {
                let node = NodeRecord {
                    created_at: pass.date,
                    updated_at: pass.date,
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

    fn update_patience(&mut self, state: &State, now: Timestamp) {
        if now < self.patient_until {
            self.booting_until.get_or_insert(self.patient_until + BOOT_GRACE);
        }
        if let Some(end) = self.booting_until
            && now < end
            && are_most_missing(state)
        {
            self.patient_until = end;
        }
        if now >= self.patient_until {
            // End the grace period permanently, in case the clock goes back.
            self.patient_until = Timestamp::default();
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
        let since = self.missing_since.entry(machine.to_owned()).or_insert(pass.now);
        *since = pass.now.min(*since);
        pass.has_reached(self.patient_until.max(*since + grace(pass.state)))
            .then(|| NodeHealth { down: true, ..known.clone() })
    }
}

/// Whether more than half of the machines that do not count as down are out of contact.
fn are_most_missing(state: &State) -> bool {
    let expected = || state.nodes.keys().filter(|machine| !state.is_down(machine));
    expected().filter(|machine| !state.presences.contains_key(*machine)).count() * 2 > expected().count()
}

/// Returns the grace period between the expiry of a machine's lease and the replacement of its tasks.
fn grace(state: &State) -> Nanos {
    let period = state.cluster.as_ref().map_or(0, |cluster| cluster.spec.dispatcher.heartbeat_period);
    crate::timeouts::Timeouts::of(period).grace.as_nanos().try_into().unwrap_or(Nanos::MAX)
}
