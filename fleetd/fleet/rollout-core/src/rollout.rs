//! The stored rollout of one template or unit, with the logic that starts it and chooses its next step.

use std::task::Poll;
use std::time::Duration;

use fleet_api::Unit;
use fleet_api::rollout::{Progress, Update};
use fleet_unit::{Placement, UnitName, UnitOptions};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, members, options, outdated};
use crate::{Check, Timers};

const MAX_WARNINGS: usize = 100;

/// The stored state of a rolling update. The rollout deploys the content of the stored template, so it stops if another
/// writer replaces that template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Rollout {
    /// The progress that is reported to clients.
    pub progress: Progress,
    name: String,
    is_rollback: bool,
    wait_seconds: u64,
    /// The check of the most recently changed unit, until it has passed.
    current: Option<Check>,
    /// The unfinished check of an earlier rollout, which deployed another version. It records what was running before
    /// that rollout.
    inherited: Option<Check>,
    /// The units that already had the new content when the rollout began, and have yet to be checked. They must be
    /// healthy before any other unit is updated.
    unchecked: Vec<String>,
}

/// What to write in one transaction, provided that the stored rollout has not changed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Step {
    /// The rollout's new state. The caller must use fresh [`Timers`] with it.
    pub rollout: Rollout,
    /// The unit that is replaced in the same transaction.
    pub replacement: Option<Replacement>,
}

/// A new content for a unit that exists. Its target state stays.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replacement {
    /// The name of the unit or template.
    pub name: UnitName,
    /// The new content.
    pub options: UnitOptions,
    /// Whether to keep the unit's stored previous version instead of overwriting it with the replaced content. This is
    /// set if the replaced content is not worth rolling back to.
    pub keeps_previous: bool,
}

impl Rollout {
    /// Begins a rollout. If the `earlier` rollout deploys the same content, it is continued. Otherwise the new rollout
    /// replaces it.
    ///
    /// # Errors
    /// Returns a message for the user if the named unit cannot be updated or the content is not valid.
    pub fn begin(
        cluster: &Cluster,
        name: &UnitName,
        update: &Update,
        earlier: Option<Self>,
    ) -> Result<Step, String> {
        let new = update.options.clone().with_unix_line_ends();
        let stored = cluster.units.get(name.as_str()).ok_or_else(|| format!("unit {name} does not exist"))?;
        let included = || cluster.units.values().filter(|unit| !update.except.contains(&unit.name));
        let outdated = outdated(included(), name, &new);
        validate(name, &outdated, &new)?;
        let pending: Vec<_> = outdated.iter().map(|unit| unit.name.clone()).collect();
        let earlier = earlier.filter(|it| it.progress.hash == options(stored).hash()).unwrap_or_default();
        let is_repeated = new.same_as(&options(stored));
        let mut rollout = Self {
            name: name.to_string(),
            is_rollback: update.rollback,
            wait_seconds: update.wait_seconds,
            ..Self::default()
        };
        let mut replacement = None;
        if is_repeated && earlier.progress.running {
            rollout = Self { wait_seconds: update.wait_seconds, ..earlier };
        } else if is_repeated {
            rollout.inherited = earlier.inherited;
            rollout.current = earlier.current.map(repeated);
            let done = members(included(), name).into_iter().filter(|unit| new.same_as(&options(unit)));
            rollout.unchecked = done.rev().map(|unit| unit.name.clone()).collect();
        } else {
            let keeps_previous = update.rollback || earlier.is_unfinished(cluster);
            rollout.inherited = earlier.current.or(earlier.inherited);
            replacement = Some(Replacement { name: name.clone(), options: new.clone(), keeps_previous });
        }
        if name.is_template() {
            rollout.progress.pending = pending;
            // Start with the instance that may already be down, so that a second instance is not taken down as well.
            let first = rollout.inherited.as_ref().map(|check| &check.unit);
            rollout.progress.pending.sort_by_key(|name| Some(name) != first);
            if rollout.current.is_none() {
                // That instance may already have the new content. If so, it must still pass its check.
                rollout.current = rollout.inherited.take_if(|check| {
                    cluster.units.get(&check.unit).is_some_and(|it| new.same_as(&options(it)))
                });
            }
        } else if !is_repeated {
            rollout.current = Some(rollout.check_before(cluster, stored, &new));
        }
        let under_way = rollout.current.iter().filter(|check| !check.is_repeated).count();
        rollout.progress.total = rollout.progress.updated.len() + under_way + rollout.progress.pending.len();
        rollout.progress.hash = new.hash();
        rollout.progress.running = true;
        Ok(Step { rollout, replacement })
    }

    /// Returns the unit whose placement explanation the next call to [`Rollout::advance`] needs.
    #[must_use]
    pub fn awaited(&self, cluster: &Cluster, timers: &Timers) -> Option<String> {
        self.current.as_ref()?.awaited(cluster, timers)
    }

    /// Returns the next step, or `None` if the rollout must wait or has ended. `cluster` must not be older than the
    /// rollout.
    pub fn advance(&self, cluster: &Cluster, timers: &mut Timers, now: Duration) -> Option<Step> {
        if !self.progress.running {
            return None;
        }
        let content = cluster.units.get(&self.name).map(options);
        let Some(content) = content.filter(|it| it.hash() == self.progress.hash) else {
            return Some(self.stopped(format!("{} was replaced or destroyed during its update", self.name)));
        };
        let Some(check) = &self.current else { return Some(self.clone().next_unit(cluster, content)) };
        match check.judge(cluster, timers, Duration::from_secs(self.wait_seconds), now) {
            Poll::Pending => None,
            Poll::Ready(Err(reason)) => {
                let mut step = self.stopped(reason);
                step.rollout.progress.failed_again = check.is_repeated;
                Some(step)
            }
            Poll::Ready(Ok(warnings)) => {
                let mut rollout = Self { current: None, ..self.clone() };
                rollout.progress.warnings.extend(warnings);
                rollout.progress.warnings.truncate(MAX_WARNINGS);
                if !check.is_repeated {
                    rollout.progress.updated.push(check.unit.clone());
                }
                Some(rollout.next_unit(cluster, content))
            }
        }
    }

    fn next_unit(mut self, cluster: &Cluster, content: UnitOptions) -> Step {
        while let Some(name) = self.unchecked.pop() {
            let Some(unit) = cluster.units.get(&name) else { continue };
            let mut check = repeated(Check::before_restart(cluster, unit));
            if self.is_rollback || !check.was_running {
                check.were_down.clear();
            }
            // Whether this instance ran before its update is unknown, so infer it from the instances that still have
            // the old version.
            let old_version_runs = self.progress.pending.iter().any(|name| cluster.serves(name));
            check.was_running = old_version_runs && cluster.is_meant_to_run(unit);
            self.current = Some(check);
            return Step { rollout: self, replacement: None };
        }
        while !self.progress.pending.is_empty() {
            let name = self.progress.pending.remove(0);
            let Some((unit, name)) = cluster.units.get(&name).zip(name.parse().ok()) else { continue };
            self.current = Some(self.check_before(cluster, unit, &content));
            let replacement = Replacement { name, options: content, keeps_previous: self.is_rollback };
            return Step { rollout: self, replacement: Some(replacement) };
        }
        self.progress.running = false;
        self.inherited = None;
        Step { rollout: self, replacement: None }
    }

    fn check_before(&mut self, cluster: &Cluster, unit: &Unit, new: &UnitOptions) -> Check {
        let mut check = Check::before_update(cluster, unit, new);
        let inherited = self.inherited.take_if(|it| it.unit == unit.name).unwrap_or_default();
        check.was_running |= inherited.was_running && cluster.is_meant_to_run(unit);
        if self.is_rollback {
            // Failures that the bad version caused in other units must not stop the rollback.
            check.watched.clear();
        } else {
            check.dependents.extend(inherited.dependents);
        }
        check
    }

    /// Returns whether the rollout is unfinished: some instance lacks the new version, a check is still in progress, or
    /// a previously running unit is down.
    fn is_unfinished(&self, cluster: &Cluster) -> bool {
        let mut pending = self.progress.pending.iter().filter_map(|name| cluster.units.get(name));
        let is_unproven = |check: &Check| {
            let is_under_way = self.progress.running && !check.is_repeated;
            is_under_way || check.was_running && !cluster.serves(&check.unit)
        };
        pending.any(|unit| options(unit).hash() != self.progress.hash)
            || self.current.iter().chain(&self.inherited).any(is_unproven)
    }

    fn stopped(&self, reason: String) -> Step {
        let mut rollout = self.clone();
        rollout.progress.running = false;
        rollout.progress.failure = Some(reason);
        Step { rollout, replacement: None }
    }
}

/// Adapts a check when the user repeats an update. With the adapted check, a failure of an unrelated neighbouring unit
/// does not stop the update again.
fn repeated(mut check: Check) -> Check {
    check.is_repeated = true;
    check.watched.clear();
    check
}

fn validate(name: &UnitName, instances: &[&Unit], new: &UnitOptions) -> Result<(), String> {
    if let Some(template) = name.template() {
        return Err(format!("{name} is an instance of {template}: update that"));
    }
    if new.0.is_empty() {
        return Err(format!("the new version of {name} is empty"));
    }
    for name in instances.iter().filter_map(|unit| unit.name.parse().ok()).chain([name.clone()]) {
        Placement::of(&name, new).map_err(|error| error.to_string())?;
    }
    Ok(())
}
