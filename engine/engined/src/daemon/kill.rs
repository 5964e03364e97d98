//! Ending and holding programs: kill, stop, restart, pause.

use std::sync::Arc;
use std::time::Duration;

use engine_core::{Error, Result, signal};
use engine_runtime::RuntimeError;

use super::Daemon;
use super::container::Container;
use super::durable::Survive;

const KILL: i32 = libc::SIGKILL;
/// How long stop waits before it kills, unless told otherwise.
const STOP_TIMEOUT: i64 = 10;
/// How long a killed program may take to be gone.
const KILL_PATIENCE: Duration = Duration::from_secs(10);

impl Daemon {
    /// `shown` is what the user called the container. A kill that must end the program waits for its end.
    pub(crate) async fn kill(
        self: &Arc<Self>,
        container: &Arc<Container>,
        shown: &str,
        signal: &str,
    ) -> Result<()> {
        let number = if signal.is_empty() { KILL } else { signal::parse(signal)? };
        let not_running = || {
            Error::conflict(format!(
                "Cannot kill container: {shown}: Container {} is not running",
                container.id
            ))
        };
        let (paused, stop_signal) = {
            let record = container.record();
            if !record.state.running {
                return Err(not_running());
            }
            let own = Some(record.config.stop_signal.as_str()).filter(|s| !s.is_empty());
            (record.state.paused, own.map_or(Ok(libc::SIGTERM), signal::parse).unwrap_or(libc::SIGTERM))
        };
        if number == KILL || number == stop_signal {
            container.record().stopped_by_user = true;
            if self.give_up_restart(container).await {
                return Ok(());
            }
        }
        let program = container.program().ok_or_else(not_running)?;
        self.emit_container_with(container, "kill", &[("signal", &number.to_string())]);
        match program.signal(None, number).await {
            // It has ended, whether we were told already or not.
            Err(RuntimeError::NotRunning(_)) => {}
            Err(error) if program.is_running() => return Err(error.into()),
            _ => {}
        }
        if paused && number == KILL {
            // A frozen program cannot even die.
            program.unpause().await?;
        }
        if number == KILL {
            self.noted(container).await;
        }
        Ok(())
    }

    /// Between the tries of a restart policy there is nothing to signal: the next try is called off.
    async fn give_up_restart(&self, container: &Container) -> bool {
        if !container.record().state.restarting {
            return false;
        }
        // A try that is under way is waited for: it gives a program to signal.
        let _alive = container.lifecycle.lock().await;
        self.call_off_restart(container)
    }

    /// The same; the caller holds the container's lifecycle lock.
    pub(crate) fn call_off_restart(&self, container: &Container) -> bool {
        {
            let mut record = container.record();
            if !record.state.restarting {
                return false;
            }
            record.state.restarting = false;
            record.state.running = false;
        }
        container.no_restart.notify_waiters();
        container.phase.send_modify(|p| {
            p.running = false;
            p.exits += 1;
        });
        container.save_or_warn(Survive::Crash);
        true
    }

    /// `Ok(false)`: it was not running.
    pub(crate) async fn stop(
        self: &Arc<Self>,
        container: &Arc<Container>,
        timeout: Option<i64>,
        signal: &str,
    ) -> Result<bool> {
        let (daemon, container, signal) = (self.clone(), container.clone(), signal.to_owned());
        let stopped = tokio::spawn(async move { daemon.stop_inner(&container, timeout, &signal).await });
        stopped.await.map_err(|e| Error::internal(format!("stopping the container failed: {e}")))?
    }

    async fn stop_inner(
        self: &Arc<Self>,
        container: &Arc<Container>,
        timeout: Option<i64>,
        signal: &str,
    ) -> Result<bool> {
        let (number, seconds, paused) = {
            let mut record = container.record();
            if !record.state.running {
                return Ok(false);
            }
            record.stopped_by_user = true;
            let own = if signal.is_empty() { record.config.stop_signal.as_str() } else { signal };
            let number = if own.is_empty() { libc::SIGTERM } else { signal::parse(own)? };
            (number, timeout.or(record.config.stop_timeout).unwrap_or(STOP_TIMEOUT), record.state.paused)
        };
        if !self.give_up_restart(container).await
            && let Some(program) = container.program()
        {
            self.emit_container_with(container, "kill", &[("signal", &number.to_string())]);
            // It may have ended by itself; waiting will tell.
            let _ = program.signal(None, number).await;
            if paused {
                program.unpause().await?;
            }
            let patience =
                if seconds < 0 { Duration::MAX } else { Duration::from_secs(seconds.unsigned_abs()) };
            if tokio::time::timeout(patience, program.wait()).await.is_err() {
                self.emit_container_with(container, "kill", &[("signal", "9")]);
                let _ = program.signal(None, KILL).await;
                if tokio::time::timeout(KILL_PATIENCE, program.wait()).await.is_err() {
                    return Err(Error::internal(format!(
                        "container {} PID {} is zombie and can not be killed. Use the --init option when creating containers to run an init inside the container that forwards signals and reaps processes",
                        container.id,
                        program.pid()
                    )));
                }
            }
        }
        self.settled(container).await;
        self.emit_container(container, "stop");
        Ok(true)
    }

    /// Waits until the end of the program is noted.
    async fn noted(&self, container: &Container) {
        let mut phase = container.phase.subscribe();
        let noted = phase.wait_for(|p| !p.running || p.removed);
        // It has ended, or is about to; noting it is a matter of moments.
        let _ = tokio::time::timeout(KILL_PATIENCE, noted).await;
    }

    /// Waits until the end of the program is noted and cleaned up after.
    pub(crate) async fn settled(&self, container: &Container) {
        self.noted(container).await;
        drop(container.lifecycle.lock().await);
    }

    pub(crate) async fn restart(
        self: &Arc<Self>,
        container: &Arc<Container>,
        timeout: Option<i64>,
        signal: &str,
    ) -> Result<()> {
        let auto_remove = std::mem::replace(&mut container.record().host.auto_remove, false);
        let stopped = self.stop(container, timeout, signal).await;
        container.record().host.auto_remove = auto_remove;
        stopped?;
        self.start(container).await?;
        self.emit_container(container, "restart");
        Ok(())
    }

    pub(crate) async fn pause(&self, container: &Container) -> Result<()> {
        let _alive = container.lifecycle.lock().await;
        let program = {
            let record = container.record();
            if !record.state.running {
                return Err(Error::conflict(format!("Container {} is not running", record.id)));
            }
            if record.state.paused {
                return Err(Error::conflict(format!("Container {} is already paused", record.id)));
            }
            if record.state.restarting {
                return Err(Error::conflict(format!(
                    "Container {} is restarting, wait until the container is running",
                    record.id
                )));
            }
            container.program()
        };
        let program =
            program.ok_or_else(|| Error::conflict(format!("Container {} is not running", container.id)))?;
        program.pause().await?;
        container.record().state.paused = true;
        container.save_or_warn(Survive::Crash);
        self.emit_container(container, "pause");
        Ok(())
    }

    pub(crate) async fn unpause(&self, container: &Container) -> Result<()> {
        let _alive = container.lifecycle.lock().await;
        let program = container.program().filter(|_| container.record().state.paused);
        let program =
            program.ok_or_else(|| Error::conflict(format!("Container {} is not paused", container.id)))?;
        program.unpause().await?;
        container.record().state.paused = false;
        container.save_or_warn(Survive::Crash);
        self.emit_container(container, "unpause");
        Ok(())
    }
}
