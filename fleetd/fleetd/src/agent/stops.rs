//! Waits for units to stop without blocking the agent, and records which other units stop with them.
//!
//! The agent must keep publishing states during the wait. If a unit has moved, its new machine starts it as soon as
//! this machine no longer reports its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use fleet_agent::{Dependents, Task, UnitManager, returns_with};
use fleet_registry::Assignment;
use fleet_unit::{TargetState, UnitName};
use tokio::time::Instant;

use super::Agent;

/// How long a stopping unit may hold up the start of all other units, which may need its ports. For comparison,
/// `TimeoutStopSec` is 90 s by default.
const MAX_STOP_WAIT: Duration = Duration::from_secs(100);
/// The pause between two attempts to unmount a busy filesystem.
const UNMOUNT_INTERVAL: Duration = Duration::from_secs(3);

/// The units that are to be unloaded.
#[derive(Default)]
pub(super) struct Leaving {
    /// The stopping units, each with the time at which its stop began.
    pub(super) stopping: BTreeMap<UnitName, Instant>,
    unmounted_at: Option<Instant>,
    /// The units that were running only as a dependency of another unit when their content was replaced.
    pulled_in: BTreeSet<UnitName>,
}

impl<M: UnitManager> Agent<M> {
    /// Begins to stop the unit of each `Stop` or `Unload` task. Returns the remaining tasks that can run without
    /// waiting for those stops.
    pub(super) async fn begin_stops(
        &mut self,
        mut tasks: Vec<Task>,
        leaving: &mut Leaving,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> Vec<Task> {
        if let Err(error) = self.note_interrupted(&tasks, leaving, contents).await {
            tracing::warn!(machine = %self.machine, error = %format!("{error:#}"), "dependent units may stay stopped");
        }
        let tries_again = leaving.unmounted_at.is_none_or(|time| time.elapsed() >= UNMOUNT_INTERVAL);
        if tries_again {
            leaving.unmounted_at = Some(Instant::now());
        }
        let stopping = &mut leaving.stopping;
        let earlier = std::mem::take(stopping);
        let stopped = |task: &Task| match task {
            Task::Stop(name) | Task::Unload(name) => Some(name.clone()),
            _ => None,
        };
        let mut names: Vec<UnitName> = tasks.iter().filter_map(stopped).collect();
        self.ledger.sort_for_start(&mut names);
        for name in names.into_iter().rev() {
            let stop = Task::Stop(name.clone());
            if tasks.contains(&stop) {
                self.carry_out(&stop, 0, contents).await;
                continue;
            }
            // An error is ignored here, because unloading retries the stop and reports a failure.
            let has_begun =
                earlier.contains_key(&name) || self.try_to_carry_out(&stop, 0, contents).await.is_ok();
            if has_begun
                && (self.any_is_stopping(std::slice::from_ref(&name)).await
                    || self.is_still_mounted(&name, tries_again).await)
            {
                let began = earlier.get(&name).copied().unwrap_or_else(Instant::now);
                stopping.insert(name, began);
            }
        }
        let all_wait = stopping.values().any(|began| began.elapsed() < MAX_STOP_WAIT);
        tasks.retain(|task| match task {
            Task::Stop(_) => false,
            Task::Unload(name) | Task::Load(name) | Task::Start(name) => {
                !all_wait && !stopping.contains_key(name)
            }
        });
        tasks
    }

    /// Records in the ledger which dependent units must be started again later. When the supervisor stops a unit, it
    /// also stops the unit's dependents, but it does not start them again with the unit. A dependent is also recorded
    /// if it reached this machine before the unit, and therefore failed to start.
    async fn note_interrupted(
        &mut self,
        tasks: &[Task],
        leaving: &mut Leaving,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> anyhow::Result<()> {
        let dependents =
            LazyLock::new(|| Dependents::among(contents.iter().map(|(name, it)| (name, &it.options))));
        for task in tasks {
            let cause = match task {
                Task::Stop(name) => name,
                Task::Load(name)
                    if !self.ledger.units().contains_key(name)
                        && contents[name].target == TargetState::Launched =>
                {
                    name
                }
                Task::Unload(name) if !leaving.stopping.contains_key(name) => name,
                _ => continue,
            };
            if self.is_pulled_in(cause, contents).await? {
                leaving.pulled_in.insert(cause.clone());
            }
            // A unit that is only pulled in is never launched, so its dependents must not wait for its launch.
            let awaited = (!leaving.pulled_in.contains(cause)).then_some(cause);
            for name in dependents.of(cause) {
                let statuses = self.manager.states(&[name.clone(), cause.clone()]).await?;
                let [status, of_cause] = &statuses[..] else { continue };
                let Some(has) = self.ledger.units().get(name) else { continue };
                let returns = match has.launched {
                    true => returns_with(&contents[name].options, status, of_cause),
                    false => {
                        (status.active == "active" || self.ledger.is_revived(name)) && status.job != "stop"
                    }
                };
                if returns || self.ledger.is_interrupted(name) {
                    self.ledger.interrupt(name, awaited)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether a dependency or a socket has started this unit, although the unit's target state is still
    /// `loaded`.
    async fn is_pulled_in(
        &mut self,
        name: &UnitName,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> anyhow::Result<bool> {
        let stays_loaded = contents.get(name).is_some_and(|it| it.target == TargetState::Loaded)
            && self.ledger.units().get(name).is_some_and(|it| !it.launched);
        if !stays_loaded {
            return Ok(false);
        }
        let pulling = Dependents::pulling(contents.iter().map(|(name, it)| (name, &it.options)));
        let is_wanted = pulling.of(name).into_iter().any(|it| contents[it].target == TargetState::Launched);
        let statuses = self.manager.states(std::slice::from_ref(name)).await?;
        Ok(statuses.iter().filter(|it| it.job != "stop").any(|it| match it.active.as_str() {
            "active" => true,
            "inactive" => is_wanted && self.ledger.is_revived(name),
            _ => is_wanted,
        }))
    }

    /// Restarts each replaced unit that was running only as a dependency, once its new version is loaded.
    pub(super) async fn restore_pulled_in(
        &mut self,
        leaving: &mut Leaving,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) {
        for name in std::mem::take(&mut leaving.pulled_in) {
            let Some(new) = contents.get(&name) else { continue };
            if self.ledger.units().get(&name).is_none_or(|has| has.hash != new.options.hash()) {
                leaving.pulled_in.insert(name);
                continue;
            }
            if let Err(error) = self.ledger.revive(&name, &new.options) {
                tracing::warn!(unit = %name, %error, "a rollback may leave the unit stopped");
            }
            if let Err(error) = self.manager.start(&name, 0).await {
                tracing::warn!(unit = %name, %error, "unit does not start");
            }
        }
    }

    /// Returns whether a mount unit is still mounted, for example because its filesystem is busy. Such a unit must stay
    /// loaded. Otherwise the next machine would mount the filesystem too, or a new version of the unit would adopt the
    /// old mount.
    async fn is_still_mounted(&mut self, name: &UnitName, tries_again: bool) -> bool {
        if name.unit_type() != "mount" {
            return false;
        }
        let statuses = self.manager.states(std::slice::from_ref(name)).await;
        let is_mounted = statuses.is_ok_and(|statuses| statuses.iter().any(|it| it.active == "active"));
        if is_mounted
            && tries_again
            && let Err(error) = self.manager.stop(name).await
        {
            tracing::warn!(unit = %name, %error, "unit does not stop");
        }
        is_mounted
    }

    /// Returns whether any of the units has a pending stop. The caller must not start such a unit yet, because the
    /// start could cancel the stop, and the unit would then never be restarted.
    pub(super) async fn any_is_stopping(&mut self, names: &[UnitName]) -> bool {
        let statuses = self.manager.states(names).await;
        statuses.is_ok_and(|statuses| statuses.iter().any(|status| status.job == "stop"))
    }
}
