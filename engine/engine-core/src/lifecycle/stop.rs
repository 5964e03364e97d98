//! Requests that end or suspend a container: stop, kill, pause and remove.

use std::time::Duration;

use engine_types::{Error, Result};

use super::state::Phase;
use crate::lifecycle::{Effect, StopReason};
use crate::record::Record;
use crate::signal;

/// The default number of seconds between the stop signal and SIGKILL.
const STOP_TIMEOUT: i64 = 10;

impl Record {
    /// Handles `docker stop`. `signal` overrides the container's stop signal. Returns no effects if the container is
    /// not running.
    pub fn stop(&mut self, reason: StopReason, signal: Option<i32>) -> Vec<Effect> {
        if !self.state.is_running() {
            return Vec::new();
        }
        let mut effects = self.terminate(reason, signal.unwrap_or_else(|| self.stop_signal()));
        effects.extend(self.thaw());
        effects
    }

    /// Returns how long a stop waits before [`Record::stop_timed_out`] is due. A negative number of seconds means no
    /// limit.
    pub fn stop_timeout(&self, requested: Option<i64>) -> Duration {
        let seconds = requested.or(self.config.stop_timeout).unwrap_or(STOP_TIMEOUT);
        u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs)
    }

    /// Kills the container when its stop timeout expires. `exits` is the container's exit count when the stop was
    /// requested. If the count has changed, the container has exited since, and its new run is not killed.
    pub fn stop_timed_out(&mut self, exits: u64) -> Vec<Effect> {
        if self.state.exits == exits { self.send(signal::KILL) } else { Vec::new() }
    }

    /// Handles `docker kill`. SIGKILL and the container's stop signal also disable the restart policy.
    pub fn kill(&mut self, signal: i32) -> Result<Vec<Effect>> {
        if self.state.is_running() && (signal == signal::KILL || signal == self.stop_signal()) {
            return Ok(self.terminate(StopReason::User, signal));
        }
        if self.state.is_alive() { Ok(self.send(signal)) } else { Err(self.not_running()) }
    }

    fn stop_signal(&self) -> i32 {
        signal::parse(&self.config.stop_signal).unwrap_or(signal::TERM)
    }

    fn terminate(&mut self, reason: StopReason, signal: i32) -> Vec<Effect> {
        self.stopped_by_user |= reason != StopReason::Shutdown;
        if self.state.stopping != Some(StopReason::Restart) {
            self.state.stopping = Some(reason);
        }
        match self.state.phase {
            Phase::Restarting => [Effect::Save].into_iter().chain(self.end_run()).collect(),
            _ => self.send(signal),
        }
    }

    /// Sends a signal. During a start, the signal is deferred until [`Record::started`].
    pub(super) fn send(&mut self, signal: i32) -> Vec<Effect> {
        if self.state.signal != Some(signal::KILL) {
            self.state.signal = Some(signal);
        }
        if !matches!(self.state.phase, Phase::Running { .. }) {
            return Vec::new();
        }
        let mut effects = vec![Effect::Emit("kill", Some(("signal", signal))), Effect::Signal(signal)];
        if signal == signal::KILL {
            // On cgroup v1 a frozen process cannot die.
            effects.extend(self.thaw());
        }
        effects
    }

    fn thaw(&mut self) -> Option<Effect> {
        let Phase::Running { paused, .. } = &mut self.state.phase else { return None };
        std::mem::take(paused).then_some(Effect::Thaw)
    }

    /// Fails unless the container has a process, which pause, exec and top require.
    pub fn check_alive(&self) -> Result<()> {
        if self.state.is_restarting() {
            return Err(Error::conflict(format!(
                "Container {} is restarting, wait until the container is running",
                self.id
            )));
        }
        if self.state.is_alive() { Ok(()) } else { Err(self.not_running()) }
    }

    /// Docker's error for a request that needs a process.
    pub fn not_running(&self) -> Error {
        Error::conflict(format!("Container {} is not running", self.id))
    }

    /// Checks that the container may be paused or unpaused. The caller reports the change with [`Record::set_paused`].
    pub fn check_pause(&self, pause: bool) -> Result<()> {
        match (pause, self.state.is_paused()) {
            (true, true) => Err(Error::conflict(format!("Container {} is already paused", self.id))),
            (false, false) => Err(Error::conflict(format!("Container {} is not paused", self.id))),
            _ => self.check_alive(),
        }
    }

    /// Records that the container's processes were frozen or thawed. Does nothing if the container has exited
    /// meanwhile. If SIGKILL was requested meanwhile, tells the caller to thaw the processes instead.
    pub fn set_paused(&mut self, paused: bool) -> Vec<Effect> {
        let Phase::Running { pid, .. } = self.state.phase else { return Vec::new() };
        if self.state.signal == Some(signal::KILL) {
            return vec![Effect::Thaw];
        }
        self.state.phase = Phase::Running { pid, paused };
        vec![Effect::Emit(if paused { "pause" } else { "unpause" }, None), Effect::Save]
    }

    /// Handles `docker rm`. Once the container [is stopped](super::State::is_stopped), the caller deletes its files.
    pub fn remove(&mut self, force: bool) -> Result<Vec<Effect>> {
        if self.state.removing {
            return Err(Error::conflict(format!(
                "removal of container {} is already in progress",
                self.name
            )));
        }
        let stopped = self.state.is_stopped();
        if !stopped && !force {
            let (status, advice) = match self.state.status() {
                "paused" => ("paused", "Unpause and then stop"),
                "restarting" => ("restarting", "Stop"),
                _ => ("running", "Stop"),
            };
            return Err(Error::conflict(format!(
                "You cannot remove a {status} container {}. {advice} the container before attempting removal or force remove",
                self.id
            )));
        }
        self.state.removing = true;
        self.state.removal_error = None;
        Ok(if stopped { Vec::new() } else { self.terminate(StopReason::User, signal::KILL) })
    }

    /// Records the outcome of deleting the container's files.
    pub fn removed(&mut self, outcome: &Result<()>) -> Vec<Effect> {
        if let Err(error) = outcome {
            self.state.removing = false;
            self.state.removal_error = Some(error.message.clone());
            return Vec::new();
        }
        self.state.phase = Phase::Removed;
        vec![Effect::Emit("destroy", None)]
    }
}
