//! Reconciles a stored container record with the state that the engine finds after a restart.

use super::run::Exit;
use super::state::Phase;
use crate::lifecycle::Effect;
use crate::record::Record;
use crate::timestamp::Nanos;

/// The exit code reported for a program whose exit was not recorded. It is the same as for SIGKILL.
const LOST: i32 = 137;

/// What is left of a container's last run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Running {
        pid: i32,
        started_at: Nanos,
        paused: bool,
    },
    Exited(Exit),
    /// There is no shim, as after a reboot, or the shim's program never started.
    Nothing,
}

impl Record {
    /// Reconciles a freshly loaded record with the container's actual state. The actual state wins, because the record
    /// may be stale.
    pub fn recover(&mut self, found: Found, now: Nanos) -> Vec<Effect> {
        match found {
            Found::Running { pid, started_at, paused } => {
                if self.state.pid() != pid {
                    self.prepared(pid, started_at);
                    self.stopped_by_user = false;
                }
                self.state.phase = Phase::Running { pid, paused };
                self.reset_health();
                return vec![Effect::Watch, Effect::Save];
            }
            Found::Exited(exit) => self.store_exit(exit),
            Found::Nothing if self.state.is_alive() => {
                self.store_exit(Exit { code: LOST, oom_killed: false, at: now })
            }
            Found::Nothing if self.state.is_stopped() && self.sandbox.is_empty() => return Vec::new(),
            Found::Nothing => {}
        }
        self.state.phase = Phase::Stopped;
        vec![Effect::CleanUp, Effect::Save]
    }

    /// Applies `--rm` and the restart policy to a container that has run before. Call this after all containers have
    /// been recovered.
    pub fn resume(&self) -> Option<Effect> {
        if !self.state.is_stopped() || self.state.started_at == 0 {
            return None;
        }
        if self.host.auto_remove {
            return Some(Effect::AutoRemove);
        }
        let stays_down = self.stopped_by_user && self.host.restart_policy.name != "always";
        (self.policy_restarts() && !stays_down).then_some(Effect::Start)
    }
}
