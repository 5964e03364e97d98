//! Applies the rules of an [`Upgrade`] to the store, by compare-and-swap. Each step can be repeated, by any leader.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use fleet_registry::{Key, Registry};
use hostos_api::update::{DEFAULT_GROUP, LockClient};

use super::{Observation, Outcome, Phase, Report, Step, Upgrade};
use crate::Coordinator;
use crate::error::Error;
use crate::stored::Stored;

/// Returns the key of the record, whose value is an [`Upgrade`] or `null`.
#[must_use]
pub fn key(registry: &Registry) -> String {
    crate::key(registry, "upgrade")
}

/// Measures how long one leader has waited in a phase. The time is not stored, because the managers' clocks may differ.
#[derive(Debug, Default)]
pub struct Timer {
    phase: Option<(String, String, Discriminant<Phase>)>,
    began: Duration,
}

impl Timer {
    fn waited(&mut self, upgrade: &Upgrade, step: &Step, now: Duration) -> u64 {
        let phase = Some((upgrade.id.clone(), step.machine.clone(), discriminant(&step.phase)));
        if self.phase != phase {
            *self = Self { phase, began: now };
        }
        now.saturating_sub(self.began).as_secs()
    }
}

impl Coordinator<'_> {
    /// Takes the stored upgrade one phase further, if it can. Only the leader may call this. `now` is the time of a
    /// monotonic clock.
    ///
    /// # Errors
    /// Fails if the store does not answer, or if the record has changed meanwhile.
    pub async fn advance_upgrade(&self, timer: &mut Timer, now: Duration) -> Result<(), String> {
        self.advance(timer, now).await.map_err(|error| error.to_string())
    }

    async fn advance(&self, timer: &mut Timer, now: Duration) -> Result<(), Error> {
        let mut stored = self.upgrade().await?;
        let Some(mut upgrade) = stored.value.clone() else { return Ok(()) };
        let Some(step) = upgrade.current() else { return Ok(()) };
        let mut seen = Observation {
            is_removed: self.registry.is_removed(&step.machine).await?,
            waited: timer.waited(&upgrade, step, now),
            ..Observation::default()
        };
        if matches!(step.phase, Phase::Restarting(_)) {
            let key = self.registry.keys().text(&Key::Machine(step.machine.clone()));
            let registration = self.registry.client().get(key).await?;
            seen.has_registered_again = registration.is_some_and(|it| it.mod_revision > stored.revision);
        } else if !seen.is_removed {
            seen.obstacle = match self.use_lock(step).await {
                Err(error @ (Error::Store(_) | Error::Registry(_))) => return Err(error),
                result => result.err().map(|error| error.to_string()),
            };
        }
        upgrade.advance(&seen);
        if stored.value.as_ref() == Some(&upgrade) {
            return Ok(());
        }
        stored.value = Some(upgrade);
        stored.write(self.registry.client()).await
    }

    /// Takes or releases the restart lock, if the step's phase calls for that.
    async fn use_lock(&self, step: &Step) -> Result<(), Error> {
        let client = LockClient { id: step.machine.clone(), group: DEFAULT_GROUP.into() };
        match &step.phase {
            Phase::Draining => {
                // A machine that is not registered would pass for a foreign client, for which no quorum is checked.
                self.health(&step.machine).await?;
                self.pre_reboot(&client).await
            }
            Phase::Returning(outcome) => {
                if !matches!(outcome, Outcome::Skipped(_)) {
                    self.health(&step.machine).await?;
                }
                self.steady_state(&client).await
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn upgrade(&self) -> Result<Stored<Option<Upgrade>>, Error> {
        Stored::read(self.registry.client(), key(self.registry)).await
    }

    pub(crate) async fn begin_upgrade(&self, new: &Upgrade) -> Result<(), Error> {
        if new.id.is_empty() || new.is_stopped || new.steps.iter().any(|step| step.phase != Phase::Queued) {
            return Err(Error::Decode("an upgrade needs an id, and none of its steps may have begun".into()));
        }
        self.change_upgrade(|stored| {
            match stored {
                // The client repeats a request whose answer was lost.
                Some(old) if old.id == new.id => {}
                Some(old) if old.current().is_some() => return Err(Error::Upgrading),
                _ => *stored = Some(new.clone()),
            }
            Ok(())
        })
        .await
    }

    pub(crate) async fn continue_upgrade(&self) -> Result<(), Error> {
        self.change_upgrade(|stored| {
            stored.iter_mut().for_each(|upgrade| upgrade.is_stopped = false);
            Ok(())
        })
        .await
    }

    pub(crate) async fn cancel_upgrade(&self) -> Result<(), Error> {
        self.change_upgrade(|stored| {
            stored.take_if(|upgrade| upgrade.current().is_none());
            stored.iter_mut().for_each(Upgrade::cancel);
            Ok(())
        })
        .await
    }

    pub(crate) async fn record_report(&self, machine: &str, report: &Report) -> Result<(), Error> {
        self.change_upgrade(|stored| {
            stored.iter_mut().for_each(|upgrade| upgrade.record(machine, report.clone()));
            Ok(())
        })
        .await
    }

    async fn change_upgrade(
        &self,
        change: impl Fn(&mut Option<Upgrade>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        Stored::change(self.registry.client(), key(self.registry), change).await
    }
}
