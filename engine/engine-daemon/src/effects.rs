//! Feeds events to a container's life cycle (`engine_core::lifecycle`) and performs the effects it returns.
//!
//! Waiters learn of an exit before anything is cleaned up. The clean-up holds the container's lifecycle lock, so
//! that the next start or removal waits for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine_core::lifecycle::{Effect, Exit};
use engine_core::record::Record;
use engine_core::{Error, Result, spec};
use engine_runtime::RuntimeError;
use engine_types::error::chain;

use super::container::Container;
use super::{BoxFuture, Daemon};

/// The minimum interval between checks for OOM kills in a container with a memory limit. Other containers report OOM
/// kills when they exit.
const OOM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs work on a separate task, so that it completes even if the client disconnects.
pub(super) fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> BoxFuture<'static, Result<T>> {
    let task = tokio::spawn(work);
    Box::pin(async { task.await.map_err(|error| Error::from_error(&error))? })
}

impl Daemon {
    /// Applies an event and wakes the waiters. Returns the effects for [`Daemon::perform`].
    pub(super) fn apply(
        &self,
        container: &Container,
        event: impl FnOnce(&mut Record) -> Vec<Effect>,
    ) -> Vec<Effect> {
        self.try_apply(container, |record| Ok(event(record))).unwrap_or_default()
    }

    /// Applies an event that may be rejected, and wakes the waiters. Returns the effects for [`Daemon::perform`].
    pub(super) fn try_apply(
        &self,
        container: &Container,
        event: impl FnOnce(&mut Record) -> Result<Vec<Effect>>,
    ) -> Result<Vec<Effect>> {
        let mut record = container.record();
        let effects = event(&mut record)?;
        // Under the record's lock, so that events come in the order of the changes.
        for effect in &effects {
            if let Effect::Emit(action, own) = effect {
                let mut attributes = record.event_attributes();
                attributes.extend(own.map(|(key, value)| (key.to_owned(), value.to_string())));
                self.events.emit("container", *action, &record.id, attributes);
            }
        }
        drop(record);
        container.wake_waiters();
        Ok(effects)
    }

    /// Performs effects in order. For `CleanUp` and `Save`, the caller must hold the lifecycle lock.
    pub(super) async fn perform(
        self: &Arc<Self>,
        container: &Arc<Container>,
        effects: Vec<Effect>,
    ) -> Result<()> {
        for effect in effects {
            match (effect, container.program()) {
                (Effect::Signal(number), Some(program)) => {
                    unless_ended(program.signal(None, number).await, &program).await?
                }
                (Effect::Thaw, Some(program)) => unless_ended(program.unpause().await, &program).await?,
                (Effect::Watch, Some(program)) => self.watch(container.clone(), program),
                (Effect::Signal(_) | Effect::Thaw | Effect::Watch, None) | (Effect::Emit(..), _) => {}
                (Effect::CleanUp, _) => self.clean_up(container).await,
                (Effect::Save, _) => container.save_state(),
                (Effect::ScheduleRestart { delay, ticket }, _) => {
                    self.restart_later(container.clone(), delay, ticket)
                }
                (Effect::Start, _) => self.start(container).await.map(drop)?,
                (Effect::AutoRemove, _) => self.remove_later(container.clone()),
            }
        }
        Ok(())
    }

    /// Performs effects and logs any failure, for cases where no client waits for the outcome.
    pub(super) async fn perform_or_log(self: &Arc<Self>, container: &Arc<Container>, effects: Vec<Effect>) {
        if let Err(error) = self.perform(container, effects).await {
            tracing::error!(container = %container.id, %error, "could not start or signal the container");
        }
    }

    /// Performs effects for a caller that does not hold the lifecycle lock.
    pub(super) async fn perform_unlocked(
        self: &Arc<Self>,
        container: &Arc<Container>,
        effects: Vec<Effect>,
    ) -> Result<()> {
        let _lock =
            if effects.contains(&Effect::Save) { Some(container.lifecycle.lock().await) } else { None };
        self.perform(container, effects).await
    }

    /// Spawns a task that waits for the program to exit.
    fn watch(self: &Arc<Self>, container: Arc<Container>, program: engine_runtime::Container) {
        self.start_health(&container);
        let is_limited = container.record().host.memory > 0;
        let daemon = self.clone();
        tokio::spawn(async move {
            let exit = tokio::select! {
                exit = program.wait() => exit,
                never = daemon.report_oom_kills(&container, &program), if is_limited => match never {},
            };
            if exit.oom_killed {
                daemon.emit_oom(&container, program.memory_shortages().max(1));
            }
            daemon.program_ended(&container, exit_of(&exit)).await;
        });
    }

    async fn report_oom_kills(
        &self,
        container: &Container,
        program: &engine_runtime::Container,
    ) -> Infallible {
        let events = program.cgroup().memory_events();
        loop {
            tokio::time::sleep(OOM_CHECK_INTERVAL).await;
            events.changed().await;
            self.emit_oom(container, program.memory_shortages());
        }
    }

    /// Emits one `oom` event if `all`, the run's total count of out-of-memory events, exceeds the count that was
    /// already reported.
    fn emit_oom(&self, container: &Container, all: u64) {
        if container.shortages.fetch_max(all, Ordering::Relaxed) < all {
            self.emit_container(container, "oom");
        }
    }

    async fn program_ended(self: &Arc<Self>, container: &Arc<Container>, exit: Exit) {
        // Queue for the lock before clients learn of the exit, so that an immediate start request runs after the
        // clean-up.
        let mut locking = std::pin::pin!(container.lifecycle.lock());
        let at_once = tokio::select! {
            biased;
            lock = &mut locking => Some(lock),
            () = std::future::ready(()) => None,
        };
        let effects = self.apply(container, |record| {
            self.networks.leaving.begin(record);
            record.exited(exit, self.stopping())
        });
        // Let the waiters run first. Their tasks are queued on this thread, which the clean-up will block.
        tokio::task::yield_now().await;
        let _lock = match at_once {
            Some(lock) => lock,
            None => locking.await,
        };
        self.perform_or_log(container, effects).await;
    }

    async fn clean_up(self: &Arc<Self>, container: &Container) {
        container.set_program(None);
        container.shortages.store(0, Ordering::Relaxed);
        self.end_execs(container);
        self.stop_health(container);
        self.release_sandbox(container).await;
        self.networks.leaving.end(&container.id);
        self.emit_volumes(&container.record(), "unmount");
        self.clean_runtime(container).await;
        self.unmount_volumes(&container.id).await;
        container.record().cleaned_up();
    }

    pub(crate) async fn clean_runtime(&self, container: &Container) {
        let parent = spec::cgroup_parent(&container.record().host);
        if let Err(error) = self.runtime.remove_below(parent.as_deref(), &container.id).await {
            tracing::warn!(container = %container.id, error = %chain(&error), "could not clean up after the container");
        }
        self.unmount_images(&container.id);
    }
}

pub(super) fn exit_of(exit: &engine_runtime::Exit) -> Exit {
    Exit { code: exit.code, oom_killed: exit.oom_killed, at: exit.finished_at }
}

/// Returns `outcome`, the result of signalling `program`. An error is ignored if the program has exited or exits within
/// a second, because the signal is then no longer needed.
async fn unless_ended(outcome: Result<(), RuntimeError>, program: &engine_runtime::Container) -> Result<()> {
    const EXIT_REPORT: Duration = Duration::from_secs(1);
    let Err(error) = outcome else { return Ok(()) };
    let ended = matches!(error, RuntimeError::NotRunning(_))
        || tokio::time::timeout(EXIT_REPORT, program.wait()).await.is_ok();
    if ended { Ok(()) } else { Err(error.into()) }
}
