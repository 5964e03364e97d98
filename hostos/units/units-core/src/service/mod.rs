//! The runtime state of a service. The modules `start` and `stop` have an `enter_…` method for each state. The modules
//! `exits`, `timeouts` and `notify` decide which state an event leads to.
//!
//! ```text
//! starting: dead → start-pre → start → start-post → running
//! stopping: running → stop → stop-sigterm → stop-post → final-sigterm → dead or failed
//! ```
//!
//! These are the usual paths. Most failures during startup skip to `stop-sigterm`. A service that is to be restarted
//! continues from `dead` or `failed` to `auto-restart`.

mod exits;
pub(crate) mod launch;
mod main_pid;
mod notify;
mod start;
mod stop;
mod timeouts;

use std::time::Duration;

use crate::config::service::{Restart, ServiceConfig, ServiceType, Step};
use crate::deadlines::Timeout;
use crate::exit::Exit;
use crate::host::{Effect, Host};
use crate::ids::UnitId;
use crate::states::{ServiceResult, ServiceState};
use crate::unit::Detail;
use crate::units::Units;

/// One run of a command, for `systemctl show`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Execution {
    pub(crate) pid: i32,
    pub(crate) exit: Option<Exit>,
    pub(crate) started: u64,
    pub(crate) ended: u64,
}

#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) config: ServiceConfig,
    pub(crate) state: ServiceState,
    pub(crate) result: ServiceResult,
    pub(crate) reload_result: ServiceResult,
    pub(crate) main_pid: Option<i32>,
    /// Whether the main process is not a child of the supervisor.
    pub(crate) main_is_foreign: bool,
    /// Whether a main process is or was known. If not, the cgroup decides whether the service is running.
    pub(crate) main_known: bool,
    pub(crate) main_exit: Option<Exit>,
    pub(crate) main_execution: Option<Execution>,
    /// Which of the `ExecStart=` commands runs.
    pub(crate) main_command: Option<usize>,
    pub(crate) control_pid: Option<i32>,
    pub(crate) control_command: Option<(Step, usize)>,
    pub(crate) restarts: u32,
    pub(crate) forbid_restart: bool,
    pub(crate) will_restart: bool,
    pub(crate) status_text: String,
    pub(crate) notified_stopping: bool,
    pub(crate) oom_kills: u64,
}

impl Service {
    pub(crate) fn new(config: ServiceConfig) -> Self {
        Self {
            config,
            state: ServiceState::Dead,
            result: ServiceResult::Success,
            reload_result: ServiceResult::Success,
            main_pid: None,
            main_is_foreign: false,
            main_known: false,
            main_exit: None,
            main_execution: None,
            main_command: None,
            control_pid: None,
            control_command: None,
            restarts: 0,
            forbid_restart: false,
            will_restart: false,
            status_text: String::new(),
            notified_stopping: false,
            oom_kills: 0,
        }
    }

    pub(crate) fn can_reload(&self) -> bool {
        !self.config.commands(Step::Reload).is_empty()
    }

    pub(crate) fn is_idle_type(&self) -> bool {
        self.config.kind == ServiceType::Idle
    }

    fn note(&mut self, result: ServiceResult) {
        if self.result == ServiceResult::Success {
            self.result = result;
        }
    }

    /// Returns whether the service would be restarted if it ended now.
    fn shall_restart(&self) -> bool {
        if self.forbid_restart {
            return false;
        }
        if self.main_exit.is_some_and(|exit| exit.is_in(&self.config.restart_prevent)) {
            return false;
        }
        if self.main_exit.is_some_and(|exit| exit.is_in(&self.config.restart_force)) {
            return true;
        }
        use ServiceResult::{CoreDump, ExitCode, Signal, SkipCondition, Success, Watchdog};
        match self.config.restart {
            Restart::No => false,
            Restart::Always => self.result != SkipCondition,
            Restart::OnSuccess => self.result == Success,
            Restart::OnFailure => !matches!(self.result, Success | SkipCondition),
            Restart::OnAbnormal => !matches!(self.result, Success | ExitCode | SkipCondition),
            Restart::OnWatchdog => self.result == Watchdog,
            Restart::OnAbort => matches!(self.result, Signal | CoreDump),
        }
    }
}

impl<H: Host> Units<H> {
    pub(crate) fn service(&self, id: UnitId) -> &Service {
        match &self.unit(id).detail {
            Detail::Service(service) => service,
            _ => unreachable!("only called for services"),
        }
    }

    pub(crate) fn service_mut(&mut self, id: UnitId) -> &mut Service {
        match &mut self.unit_mut(id).detail {
            Detail::Service(service) => service,
            _ => unreachable!("only called for services"),
        }
    }

    pub(crate) fn set_service_state(&mut self, id: UnitId, state: ServiceState) {
        use ServiceState::{AutoRestart, Dead, Exited, Failed, Running, Start, StartPost};
        let service = self.service_mut(id);
        service.state = state;
        let idle = service.is_idle_type();
        let timed = !matches!(state, Dead | Failed | Exited);
        let keeps_main = !matches!(state, Dead | Failed | AutoRestart);
        if !keeps_main {
            service.main_command = None;
            service.main_pid = None;
        }
        if !timed {
            self.deadlines.clear(Timeout::Service(id));
        }
        if !matches!(state, Running | Start | StartPost | ServiceState::Reload) {
            self.deadlines.clear(Timeout::Watchdog(id));
        }
        self.set_state(id, state.active(idle), state.name());
    }

    /// Arms the deadline of the present step, or clears it.
    fn arm(&mut self, id: UnitId, limit: Option<Duration>) {
        match limit {
            Some(limit) => self.deadlines.set(Timeout::Service(id), self.host.now().after(limit)),
            None => self.deadlines.clear(Timeout::Service(id)),
        }
    }

    /// Kills the processes that control commands left behind, before the next step.
    fn kill_leftovers_of_control(&mut self, id: UnitId) {
        if let Some(path) = self.unit(id).cgroup.as_ref().map(|path| path.join(".control")) {
            self.host.perform(Effect::KillCgroup(&path));
        }
    }

    pub(crate) fn reset_watchdog(&mut self, id: UnitId) {
        if let Some(limit) = self.service(id).config.watchdog {
            self.deadlines.set(Timeout::Watchdog(id), self.host.now().after(limit));
        }
    }

    /// Returns whether a stopping service still has processes to wait for.
    pub(crate) fn has_processes(&self, id: UnitId) -> bool {
        let service = self.service(id);
        service.main_pid.is_some()
            || service.control_pid.is_some()
            || self.unit(id).cgroup.as_deref().is_some_and(|path| self.host.cgroup(path).populated)
    }
}
