//! Life cycle events from a container's start to its exit and its restart by policy.

use std::time::Duration;

use engine_types::{Error, Result};

use super::state::Phase;
use crate::lifecycle::{Effect, StopReason};
use crate::record::Record;
use crate::timestamp::Nanos;

/// The initial delay between restart attempts. The delay doubles after each attempt.
const FIRST_DELAY: Duration = Duration::from_millis(100);
const LONGEST_DELAY: Duration = Duration::from_secs(60);
/// How long a container must run for the run to count as successful. A longer run resets the restart delay to its
/// initial value.
const LONG_RUN: Nanos = 10_000_000_000;

/// How a program ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Exit {
    pub code: i32,
    pub oom_killed: bool,
    pub at: Nanos,
}

impl Record {
    /// Handles a user's request to start. Returns true if the caller must set the container up, and false if it is
    /// already running.
    pub fn start(&mut self) -> Result<bool> {
        if self.state.removing {
            return Err(Error::conflict("container is marked for removal and cannot be started"));
        }
        if self.state.is_paused() {
            return Err(Error::conflict("cannot start a paused container, try unpause instead"));
        }
        // If the clean-up is still pending, this request was queued before the program exited, so the container counts
        // as already running.
        if self.state.needs_cleanup || !matches!(self.state.phase, Phase::Stopped | Phase::Restarting) {
            return Ok(false);
        }
        self.stopped_by_user = false;
        self.restart_count = 0;
        self.state.doublings = 0;
        self.state.phase = Phase::Preparing { restarting: self.state.is_restarting() };
        Ok(true)
    }

    /// Handles the end of the delay of [`Effect::ScheduleRestart`]. Returns true if the caller must set the container
    /// up.
    pub fn restart_due(&mut self, ticket: u64) -> bool {
        let due = self.state.phase == Phase::Restarting && self.state.exits == ticket;
        if due {
            self.state.phase = Phase::Preparing { restarting: true };
        }
        due
    }

    /// Records that the container's process exists. From now on clients see the container as running, although its
    /// program has not begun to execute yet.
    pub fn prepared(&mut self, pid: i32, now: Nanos) {
        self.state.phase = Phase::Starting { pid, previous_start: self.state.started_at };
        self.state.started_at = now;
        self.state.oom_killed = false;
        self.state.error.clear();
        self.reset_health();
    }

    /// Records that the program was executed. A signal that was requested during the start is sent now.
    pub fn started(&mut self) -> Vec<Effect> {
        self.state.phase = Phase::Running { pid: self.state.pid(), paused: false };
        let mut effects = vec![Effect::Emit("start", None), Effect::Watch, Effect::Save];
        if let Some(signal) = self.state.signal {
            effects.extend(self.send(signal));
        }
        effects
    }

    /// Records that setup or execution failed. The restart policy does not retry.
    pub fn start_failed(&mut self, code: i32, message: &str) -> Vec<Effect> {
        if let Phase::Starting { previous_start, .. } = self.state.phase {
            self.state.started_at = previous_start;
            self.state.health = None;
        }
        self.state.last_exit_code = code;
        message.clone_into(&mut self.state.error);
        let mut effects = vec![Effect::CleanUp, Effect::Save];
        effects.extend(self.end_run());
        effects
    }

    /// Records that the program exited. During shutdown, restarts are left to the next engine process.
    pub fn exited(&mut self, exit: Exit, shutting_down: bool) -> Vec<Effect> {
        self.store_exit(exit);
        self.state.needs_cleanup = true;
        let stopped = shutting_down || self.stopped_by_user || self.state.stopping.is_some();
        let mut effects =
            vec![Effect::Emit("die", Some(("exitCode", exit.code))), Effect::CleanUp, Effect::Save];
        effects.extend(self.end_run());
        if !stopped && self.policy_restarts() {
            if exit.at - self.state.started_at > LONG_RUN {
                self.state.doublings = 0;
            }
            let delay = restart_delay(self.state.doublings);
            self.state.doublings += 1;
            self.restart_count += 1;
            self.state.phase = Phase::Restarting;
            effects.push(Effect::ScheduleRestart { delay, ticket: self.state.exits });
        }
        effects
    }

    /// Records that [`Effect::CleanUp`] has completed.
    pub fn cleaned_up(&mut self) {
        self.state.needs_cleanup = false;
    }

    pub(super) fn store_exit(&mut self, exit: Exit) {
        self.state.last_exit_code = exit.code;
        self.state.oom_killed = exit.oom_killed;
        self.state.finished_at = exit.at;
        if let Some(health) = &mut self.state.health {
            health.status = "unhealthy".into();
        }
    }

    /// Enters `Stopped`, and discards the requests that were meant for this run.
    pub(super) fn end_run(&mut self) -> Option<Effect> {
        self.state.phase = Phase::Stopped;
        self.state.exits += 1;
        self.state.signal = None;
        let starts_again = self.state.stopping.take() == Some(StopReason::Restart);
        (self.host.auto_remove && !starts_again).then_some(Effect::AutoRemove)
    }

    pub(super) fn policy_restarts(&self) -> bool {
        let policy = &self.host.restart_policy;
        let retries = policy.maximum_retry_count;
        match policy.name.as_str() {
            "always" | "unless-stopped" => true,
            "on-failure" => {
                self.state.last_exit_code != 0 && (retries == 0 || i64::from(self.restart_count) < retries)
            }
            _ => false,
        }
    }
}

fn restart_delay(doublings: u32) -> Duration {
    FIRST_DELAY.saturating_mul(2u32.saturating_pow(doublings)).min(LONGEST_DELAY)
}
