//! Checks that a unit and its related units run again after an update or restart. The units are awaited one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;
use std::time::Duration;

use fleet_api::{Unit, UnitState};
use fleet_unit::{TargetState, UnitOptions};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, has_failed, is_active, is_global, is_job, is_launched, options, placement};
use crate::start::Start;

/// How long a unit must keep running to pass.
const STEADY: Duration = Duration::from_secs(2);
/// How long to wait for a dependent unit to recover if it was already down before the update.
const RECOVERY: Duration = Duration::from_secs(10);
/// The maximum number of neighbouring units that a check records. The limit is needed because a global unit has
/// neighbours on every machine, but the record must fit into one transaction.
const MAX_NEIGHBOURS: usize = 1000;

/// A record of what was running before a unit was changed. The result of the change is checked against this record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Check {
    pub(crate) unit: String,
    pub(crate) was_running: bool,
    was_launched: bool,
    /// The dependent units that were running before the change.
    pub(crate) dependents: BTreeSet<String>,
    /// The dependent units that should have been running before the change, but were down.
    pub(crate) were_down: BTreeSet<String>,
    /// Whether the units in `were_down` must be running after the change. If false, a unit that stays down only causes
    /// a warning, since the change did not break it.
    needs_recovery: bool,
    /// Maps each neighbour to the machines on which it was active before the change. A neighbour is another unit that
    /// shared a machine with the changed unit, or with a unit that the changed unit displaces.
    neighbours: BTreeMap<String, BTreeSet<String>>,
    /// The machines on which the failure of a neighbour fails the check.
    pub(crate) watched: BTreeSet<String>,
    /// Whether the unit was already changed by an earlier run of the update.
    pub(crate) is_repeated: bool,
}

/// The progress of a check that is kept only in memory. Each check begins with `Timers::default()`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Timers {
    passed: BTreeSet<String>,
    /// The unit that is awaited, and since when.
    awaited: Option<(String, Duration)>,
    up_since: Option<Duration>,
    warnings: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Changed,
    /// The unit was running, and the change has stopped or moved it.
    Affected,
    WasDown,
}

impl Check {
    /// Creates the check for a unit that is about to be restarted.
    #[must_use]
    pub fn before_restart(cluster: &Cluster, unit: &Unit) -> Self {
        Self {
            needs_recovery: true,
            watched: BTreeSet::new(),
            ..Self::before_update(cluster, unit, &options(unit))
        }
    }

    pub(crate) fn before_update(cluster: &Cluster, unit: &Unit, new: &UnitOptions) -> Self {
        let dependents = cluster.dependents(unit);
        let is_down = |unit: &Unit| {
            let state = cluster.copies(&unit.name).first();
            state.is_none_or(|it| ["activating", "failed"].contains(&it.systemd_active_state.as_str()))
        };
        let down = dependents.iter().filter(|it| is_down(it) && !is_job(it) && cluster.is_meant_to_run(it));
        let displaced = placement(&unit.name, new).map(|it| it.replaces).unwrap_or_default();
        let copies = displaced.iter().chain([&unit.name]).flat_map(|name| cluster.copies(name));
        let machines: BTreeSet<_> = copies.map(|copy| &copy.machine_id).collect();
        let beside = cluster.states.values().flatten().filter(|it| machines.contains(&it.machine_id));
        let mut neighbours = BTreeMap::<_, BTreeSet<_>>::new();
        for state in beside
            .filter(|it| it.name != unit.name && is_active(it) && cluster.serves(&it.name))
            .take(MAX_NEIGHBOURS)
        {
            neighbours.entry(state.name.clone()).or_default().insert(state.machine_id.clone());
        }
        let active = cluster.copies(&unit.name).iter().filter(|copy| is_active(copy));
        Self {
            unit: unit.name.clone(),
            was_running: cluster.serves(&unit.name),
            was_launched: is_launched(unit),
            dependents: dependents.iter().map(|it| it.name.clone()).filter(|it| cluster.serves(it)).collect(),
            were_down: down.map(|it| it.name.clone()).collect(),
            needs_recovery: false,
            neighbours,
            watched: active.map(|copy| copy.machine_id.clone()).collect(),
            is_repeated: false,
        }
    }

    /// Returns the unit whose placement explanation the next call to [`Check::judge`] needs.
    #[must_use]
    pub fn awaited(&self, cluster: &Cluster, timers: &Timers) -> Option<String> {
        self.next(cluster, timers).map(|(unit, _)| unit.name.clone())
    }

    /// Evaluates the check. Returns `Pending` while a unit is still awaited, then `Ok` with any warnings if the check
    /// passes, or `Err` with the reason if it fails. Each unit may take up to `limit`. `now` is any monotonic time.
    pub fn judge(
        &self,
        cluster: &Cluster,
        timers: &mut Timers,
        limit: Duration,
        now: Duration,
    ) -> Poll<Result<Vec<String>, String>> {
        if let Some((unit, role)) = self.next(cluster, timers) {
            let is_optional = role == Role::WasDown && !self.needs_recovery;
            let limit = if is_optional { limit.min(RECOVERY) } else { limit };
            match std::task::ready!(self.await_unit(cluster, unit, role, timers, limit, now)) {
                Ok(()) => {}
                Err(reason) if is_optional => timers.warnings.push(reason),
                Err(reason) if role == Role::Affected => {
                    return Poll::Ready(Err(format!("after the change of {}: {reason}", self.unit)));
                }
                Err(reason) => return Poll::Ready(Err(reason)),
            }
            timers.passed.insert(unit.name.clone());
        }
        if self.next(cluster, timers).is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.check_neighbours(cluster).map(|()| timers.warnings.clone()))
    }

    /// Returns the next unit to await, skipping units that a user has since destroyed or stopped.
    fn next<'c>(&self, cluster: &'c Cluster, timers: &Timers) -> Option<(&'c Unit, Role)> {
        let changed = cluster.units.get(&self.unit)?;
        let was_stopped = self.was_launched && !is_launched(changed);
        if was_stopped || changed.desired_state == TargetState::Inactive.as_str() {
            return None;
        }
        if !timers.passed.contains(&self.unit) {
            return Some((changed, Role::Changed));
        }
        let moved = self.neighbours.iter().filter(|(name, machines)| {
            cluster.units.get(*name).is_some_and(|it| !machines.contains(&it.machine_id) && !is_global(it))
        });
        let affected = self.dependents.iter().chain(moved.map(|(name, _)| name));
        affected
            .map(|name| (name, Role::Affected))
            .chain(self.were_down.iter().map(|name| (name, Role::WasDown)))
            .filter(|(name, _)| !timers.passed.contains(*name))
            .filter_map(|(name, role)| Some((cluster.units.get(name)?, role)))
            .find(|(unit, _)| cluster.is_meant_to_run(unit))
    }

    fn await_unit(
        &self,
        cluster: &Cluster,
        unit: &Unit,
        role: Role,
        timers: &mut Timers,
        limit: Duration,
        now: Duration,
    ) -> Poll<Result<(), String>> {
        let name = &unit.name;
        let Some(why) = &cluster.why else { return Poll::Ready(Err(format!("{name} cannot be scheduled"))) };
        let known_start = timers.awaited.as_ref().filter(|(known, _)| known == name).map(|(_, time)| *time);
        let began = known_start.unwrap_or(now);
        if known_start.is_none() {
            timers.awaited = Some((name.clone(), now));
            timers.up_since = None;
        }
        // A unit may already have had time to fail, either while the changed unit was checked or during an earlier run.
        let has_had_time = role != Role::Changed || self.is_repeated;
        let ran_before = role == Role::Affected || role == Role::Changed && self.was_running;
        match Start::of(cluster, unit, why, ran_before) {
            Start::Done => Poll::Ready(Ok(())),
            Start::Failed(reason) => Poll::Ready(Err(reason)),
            Start::Up => {
                let since = *timers.up_since.get_or_insert(now);
                let is_proven = known_start.is_none() && has_had_time;
                if !is_proven && now < since + STEADY {
                    return Poll::Pending;
                }
                if cluster.copies(name).is_empty() {
                    timers.warnings.push(format!("{name} is on no machine; `fleetctl why` shows the reason"));
                }
                Poll::Ready(Ok(()))
            }
            Start::Pending(_) if now.saturating_sub(began) < limit => {
                timers.up_since = None;
                Poll::Pending
            }
            Start::Pending(reason) => {
                Poll::Ready(Err(format!("{name} did not start within {} s: {reason}", limit.as_secs())))
            }
        }
    }

    /// Checks the neighbouring units, because a new version may run but break the units that use it.
    fn check_neighbours(&self, cluster: &Cluster) -> Result<(), String> {
        let changed = &self.unit;
        for (name, machines) in &self.neighbours {
            let ran = || cluster.copies(name).iter().filter(|copy| machines.contains(&copy.machine_id));
            if ran().any(|copy| has_failed(copy) && self.watched.contains(&copy.machine_id)) {
                return Err(format!("{name} failed while {changed} was updated on its machine"));
            }
            let has_ended = |copy: &UnitState| copy.systemd_active_state == "inactive";
            let must_run_everywhere = self.dependents.contains(name)
                && cluster.serves(changed)
                && cluster.units.get(name).is_some_and(|it| is_global(it) && cluster.is_meant_to_run(it));
            if must_run_everywhere && ran().any(has_ended) {
                return Err(format!(
                    "after the change of {changed}, a copy of {name} is down; see `fleetctl status {name}`"
                ));
            }
        }
        Ok(())
    }
}
