//! Applies the rules of a [`Removal`] to the store, by compare-and-swap. Each step can be repeated, by any leader.

use std::time::Duration;

use fleet_registry::{Registry, Snapshot};
use hostos_api::update::{DEFAULT_GROUP, LockClient};

use super::{Leaving, Observation, Phase, Removal, Workloads};
use crate::error::Error;
use crate::stored::Stored;
use crate::{Coordinator, kubernetes};

/// Returns the key of the record, whose value is a [`Removal`] or `null`.
#[must_use]
pub fn key(registry: &Registry) -> String {
    crate::key(registry, "removal")
}

/// Measures how long one leader has seen no progress. The time is not stored, because the managers' clocks may differ.
#[derive(Debug, Default)]
pub struct Timer {
    /// The removal's id and phase.
    phase: Option<(String, Phase)>,
    /// The fewest workloads that were left in this phase.
    fewest: usize,
    began: Duration,
}

impl Timer {
    fn waited(&mut self, removal: &Removal, left: usize, now: Duration) -> u64 {
        let phase = Some((removal.id.clone(), removal.phase.clone()));
        if self.phase != phase || left < self.fewest {
            *self = Self { phase, fewest: left, began: now };
        }
        now.saturating_sub(self.began).as_secs()
    }
}

impl Coordinator<'_> {
    /// Takes the stored removal one phase further, if it can. Only the leader may call this. `now` is the time of a
    /// monotonic clock, and `expel` takes one machine out of the store and the fleet.
    ///
    /// # Errors
    /// Fails if the store does not answer, or if the record has changed meanwhile.
    pub async fn advance_removal<F: Future<Output = Result<(), String>>>(
        &self,
        timer: &mut Timer,
        now: Duration,
        expel: impl Fn(Leaving) -> F,
    ) -> Result<(), String> {
        let advance = async {
            let mut stored = self.removal().await?;
            let Some(mut removal) = stored.value.clone() else { return Ok(()) };
            let mut seen = Observation::default();
            match removal.phase {
                Phase::Queued => seen = self.lock_for(&removal).await?,
                Phase::Draining => seen.left = self.drain(&removal).await?,
                Phase::Removing => {
                    for machine in removal.machines.clone() {
                        seen.obstacle = seen.obstacle.or(expel(machine).await.err());
                    }
                }
                Phase::Closing(_) => self.close(&removal).await?,
                Phase::Ended(_) => {}
            }
            let left = seen.left.iter().map(|(_, left)| left.names().len()).sum();
            seen.waited = timer.waited(&removal, left, now);
            removal.advance(seen);
            if stored.value.as_ref() == Some(&removal) {
                return Ok(());
            }
            stored.value = Some(removal);
            stored.write(self.registry.client()).await
        };
        advance.await.map_err(|error: Error| error.to_string())
    }

    async fn lock_for(&self, removal: &Removal) -> Result<Observation, Error> {
        // An unfinished upgrade may have left the lock with one of the machines, and would end its drain with the lock.
        for machine in &removal.machines {
            self.unlock_if_held(&machine.id).await?;
        }
        let cluster = self.registry.snapshot().await?;
        let running =
            removal.machines.iter().map(|it| &it.id).filter(|id| cluster.machines.contains_key(*id));
        let running: Vec<String> = running.cloned().collect();
        // If no machine runs, nothing moves, and the lock may be held by a machine that waits for this removal.
        let taken = if running.is_empty() { Ok(()) } else { self.pre_reboot(&lock_client(removal)).await };
        let obstacle = match taken {
            Err(error @ Error::Held(_)) => Some(error.to_string()),
            Ok(()) | Err(Error::Paused) => None,
            Err(error) => return Err(error),
        };
        let active = running.into_iter().filter(|id| !cluster.draining.contains(id)).collect();
        Ok(Observation { obstacle, active, ..Observation::default() })
    }

    /// Drains all the machines at once, so that no workload moves to another that leaves, and returns what they run.
    async fn drain(&self, removal: &Removal) -> Result<Vec<(String, Workloads)>, Error> {
        let cluster = self.registry.snapshot().await?;
        for id in removal.drained.iter().filter(|id| !cluster.draining.contains(*id)) {
            self.registry.set_draining(id, true).await?;
        }
        let mut left = Vec::new();
        for machine in removal.machines.iter().filter(|it| cluster.machines.contains_key(&it.id)) {
            let workloads = Workloads {
                units: units_on(&cluster, &machine.id),
                tasks: self.slots()?.occupying(&machine.id),
                has_pods: kubernetes::is_drained(self.registry.client(), &machine.id).await? == Some(false),
            };
            left.push((machine.name.clone(), workloads));
        }
        Ok(left)
    }

    async fn close(&self, removal: &Removal) -> Result<(), Error> {
        for id in &removal.drained {
            self.registry.set_draining(id, false).await?;
        }
        self.unlock_if_held(&lock_client(removal).id).await
    }

    async fn unlock_if_held(&self, id: &str) -> Result<(), Error> {
        match self.unlock(id).await {
            Err(Error::NotHeld(_)) => Ok(()),
            result => result,
        }
    }

    pub(crate) async fn removal(&self) -> Result<Stored<Option<Removal>>, Error> {
        Stored::read(self.registry.client(), key(self.registry)).await
    }

    pub(crate) async fn begin_removal(&self, new: &Removal) -> Result<(), Error> {
        if new.id.is_empty() || new.phase != Phase::Queued {
            return Err(Error::Decode("a removal needs an id, and must not have begun".into()));
        }
        let begin = |stored: &mut Option<Removal>| {
            match stored {
                // The client repeats a request whose answer was lost.
                Some(old) if old.id == new.id => {}
                Some(old) if old.is_running() => return Err(Error::Removing(old.names())),
                _ => *stored = Some(new.clone()),
            }
            Ok(())
        };
        Stored::change(self.registry.client(), key(self.registry), begin).await
    }

    pub(crate) async fn cancel_removal(&self) -> Result<(), Error> {
        let cancel = |stored: &mut Option<Removal>| {
            stored.iter_mut().for_each(Removal::cancel);
            Ok(())
        };
        Stored::change(self.registry.client(), key(self.registry), cancel).await
    }
}

fn lock_client(removal: &Removal) -> LockClient {
    LockClient { id: format!("the removal of {}", removal.names()), group: DEFAULT_GROUP.into() }
}

/// Returns the units that are scheduled to a machine. Global units are not among them, since they do not move.
fn units_on(cluster: &Snapshot, id: &str) -> Vec<String> {
    cluster
        .units
        .keys()
        .filter(|unit| cluster.machine_of(unit) == Some(id))
        .map(ToString::to_string)
        .collect()
}
