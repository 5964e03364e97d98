//! Kills, stops, restarts and pauses containers.

use std::sync::Arc;
use std::time::Duration;

use engine_core::lifecycle::{State, StopReason};
use engine_core::{Error, Result, signal};

use super::container::Container;
use super::effects::detached;
use super::{BoxFuture, Daemon};

/// How long to wait for a killed program to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

impl Daemon {
    /// Sends a signal to a container. If the signal is SIGKILL, also waits for the program to exit.
    pub fn kill<'a>(
        self: &'a Arc<Self>,
        container: &'a Arc<Container>,
        number: i32,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut exits = 0;
            let effects = self.try_apply(container, |record| {
                exits = record.state.exits;
                record.kill(number)
            })?;
            self.perform_unlocked(container, effects).await?;
            if number == signal::KILL {
                container.wait_at_most(KILL_TIMEOUT, |state| state.exits > exits).await;
            }
            Ok(())
        })
    }

    /// Stops a container, and waits for its exit and clean-up. Returns false if it was not running.
    pub fn stop(
        self: &Arc<Self>,
        container: &Arc<Container>,
        reason: StopReason,
        timeout: Option<i64>,
        signal: Option<i32>,
    ) -> BoxFuture<'static, Result<bool>> {
        let daemon = self.clone();
        let container = container.clone();
        detached(async move {
            let mut run = None;
            let effects = daemon.apply(&container, |record| {
                run = record.state.is_running().then(|| (record.state.exits, record.stop_timeout(timeout)));
                record.stop(reason, signal)
            });
            let Some((exits, timeout)) = run else { return Ok(false) };
            if let Err(error) = daemon.perform_unlocked(&container, effects).await {
                tracing::warn!(container = %container.id, %error, "could not send the stop signal");
            }
            if !container.wait_at_most(timeout, |state| state.exits > exits).await {
                let effects = daemon.apply(&container, |record| record.stop_timed_out(exits));
                daemon.perform_or_log(&container, effects).await;
                container.wait_killed(|state| state.exits > exits).await?;
            }
            drop(container.lifecycle.lock().await);
            daemon.emit_container(&container, "stop");
            Ok(true)
        })
    }

    /// Stops a container if it is running, and then starts it.
    pub fn restart<'a>(
        self: &'a Arc<Self>,
        container: &'a Arc<Container>,
        timeout: Option<i64>,
        signal: Option<i32>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.stop(container, StopReason::Restart, timeout, signal).await?;
            self.start(container).await?;
            self.emit_container(container, "restart");
            Ok(())
        })
    }

    /// Freezes or thaws all processes of a container.
    pub fn set_paused<'a>(
        self: &'a Arc<Self>,
        container: &'a Arc<Container>,
        paused: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let _lock = container.lifecycle.lock().await;
            container.record().check_pause(paused)?;
            let program = container.running_program()?;
            container.pauses.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            if paused {
                program.pause().await?
            } else {
                program.unpause().await?
            }
            let effects = self.apply(container, |record| record.set_paused(paused));
            self.perform(container, effects).await
        })
    }
}

impl Container {
    /// Waits, after a SIGKILL, until the container's state satisfies `ended`. Fails if that takes longer than
    /// `KILL_TIMEOUT`.
    pub(super) async fn wait_killed(&self, ended: impl Fn(&State) -> bool) -> Result<()> {
        if self.wait_at_most(KILL_TIMEOUT, ended).await {
            return Ok(());
        }
        Err(Error::internal(format!(
            "container {} PID {} is zombie and can not be killed. Use the --init option when creating containers to run an init inside the container that forwards signals and reaps processes",
            self.id,
            self.record().state.pid()
        )))
    }
}
