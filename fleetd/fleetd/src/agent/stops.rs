//! Units that stop: waiting for them without blocking the agent, and remembering what stops with them.
//!
//! The agent must keep publishing states meanwhile, because a unit's next machine starts it as soon as its state is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use fleet_agent::{Dependents, Task, UnitManager, returns_with};
use fleet_registry::Assignment;
use fleet_unit::{TargetState, UnitName};
use tokio::time::Instant;

use super::Agent;

/// So long a unit that leaves holds up all others, which may need its ports. `TimeoutStopSec` is 90 s by default.
const PATIENCE: Duration = Duration::from_secs(100);

/// The units that are stopping in order to be unloaded, each with the time when that began.
pub(super) type Leaving = BTreeMap<UnitName, Instant>;

impl<M: UnitManager> Agent<M> {
    /// Begins to stop all units that are to be unloaded, and returns the tasks that need not wait for that.
    pub(super) async fn begin_stops(
        &mut self,
        mut tasks: Vec<Task>,
        leaving: &mut Leaving,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> Vec<Task> {
        let earlier = std::mem::take(leaving);
        if let Err(error) = self.note_interrupted(&tasks, &earlier, contents).await {
            tracing::warn!(machine = %self.machine, error = %format!("{error:#}"), "dependent units may stay stopped");
        }
        for task in &tasks {
            let Task::Unload(name) = task else { continue };
            // It may be wanted again before it is unloaded, and needs a start then.
            if !earlier.contains_key(name)
                && self.try_to_carry_out(&Task::Stop(name.clone()), 0, contents).await.is_err()
            {
                // The unloading tries again, and reports the error.
                continue;
            }
            if self.is_stopping(name).await {
                leaving.insert(name.clone(), earlier.get(name).copied().unwrap_or_else(Instant::now));
            }
        }
        let all_wait = leaving.values().any(|began| began.elapsed() < PATIENCE);
        tasks.retain(|task| match task {
            Task::Stop(_) => true,
            Task::Unload(name) | Task::Load(name) | Task::Start(name) => {
                !all_wait && !leaving.contains_key(name)
            }
        });
        tasks
    }

    /// The supervisor stops a unit's dependents with it, but does not start them with it. So the ledger remembers them,
    /// and those that could not start because they came before it.
    async fn note_interrupted(
        &mut self,
        tasks: &[Task],
        leaving: &Leaving,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> anyhow::Result<()> {
        let options = || contents.iter().map(|(name, it)| (name, &it.options));
        let dependents = LazyLock::new(|| Dependents::among(options()));
        for task in tasks {
            let (cause, is_pulled_in) = match task {
                Task::Stop(name) => (name, false),
                Task::Load(name) if !self.ledger.units().contains_key(name) => (name, false),
                Task::Unload(name) if !leaving.contains_key(name) => {
                    (name, self.is_pulled_in(name, contents).await?)
                }
                _ => continue,
            };
            let mut affected: BTreeSet<&UnitName> = dependents.of(cause);
            if is_pulled_in {
                affected.extend(Dependents::pulling(options()).of(cause));
            }
            for name in affected {
                let statuses = self.manager.states(&[name.clone(), cause.clone()]).await?;
                let [status, of_cause] = &statuses[..] else { continue };
                if self.ledger.is_interrupted(name) || returns_with(&contents[name].options, status, of_cause)
                {
                    // The agent never starts such a unit: the next start of the others brings it back.
                    self.ledger.interrupt(name, (!is_pulled_in).then_some(cause))?;
                }
            }
        }
        Ok(())
    }

    /// Whether a unit that stays is only loaded, but was started as a dependency.
    async fn is_pulled_in(
        &mut self,
        name: &UnitName,
        contents: &BTreeMap<UnitName, &Assignment>,
    ) -> anyhow::Result<bool> {
        let stays_loaded = contents.get(name).is_some_and(|it| it.target == TargetState::Loaded)
            && self.ledger.units().get(name).is_some_and(|it| !it.launched);
        Ok(stays_loaded
            && self
                .manager
                .states(std::slice::from_ref(name))
                .await?
                .iter()
                .any(|it| it.active != "inactive"))
    }

    /// A start would cancel a stop that still waits for the unit's dependents, and a restart would then do nothing.
    pub(super) async fn is_stopping(&mut self, name: &UnitName) -> bool {
        let statuses = self.manager.states(std::slice::from_ref(name)).await;
        statuses.is_ok_and(|statuses| statuses.iter().any(|status| status.job == "stop"))
    }
}
