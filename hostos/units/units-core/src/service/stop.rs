//! The state transitions that take a service from `running` to `dead`, and the restart that may follow.

use crate::config::kill::KillMode;
use crate::config::service::Step;
use crate::deadlines::Timeout;
use crate::host::{Effect, Group, Host};
use crate::ids::UnitId;
use crate::states::{JobKind, ServiceResult, ServiceState};
use crate::units::Units;

/// The maximum number of passes when signalling a unit that keeps forking.
const ROUNDS: usize = 64;

impl<H: Host> Units<H> {
    pub(crate) fn service_stop(&mut self, id: UnitId) {
        use ServiceState::{AutoRestart, Condition, Exited, Reload, Running, Start, StartPost, StartPre};
        self.service_mut(id).forbid_restart = true;
        match self.service(id).state {
            AutoRestart => self.set_service_state(id, ServiceState::Dead),
            Condition | StartPre | Start | StartPost | Reload => {
                self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Success);
            }
            Running | Exited => self.enter_stop(id, ServiceResult::Success),
            _ => {}
        }
    }

    pub(crate) fn enter_stop_by_notify(&mut self, id: UnitId) {
        let limit = self.stop_limit(id);
        self.arm(id, limit);
        self.set_service_state(id, ServiceState::StopSigterm);
    }

    pub(crate) fn enter_stop(&mut self, id: UnitId, result: ServiceResult) {
        self.service_mut(id).note(result);
        self.service_mut(id).control_command = None;
        if self.service(id).config.commands(Step::Stop).is_empty() {
            return self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Success);
        }
        let limit = self.stop_limit(id);
        self.arm(id, limit);
        if self.run_control(id, Step::Stop, 0) {
            self.set_service_state(id, ServiceState::Stop);
        } else {
            self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Resources);
        }
    }

    pub(crate) fn enter_stop_post(&mut self, id: UnitId, result: ServiceResult) {
        self.service_mut(id).note(result);
        self.service_mut(id).control_command = None;
        if self.service(id).config.commands(Step::StopPost).is_empty() {
            return self.enter_signal(id, ServiceState::FinalSigterm, ServiceResult::Success);
        }
        let limit = self.stop_limit(id);
        self.arm(id, limit);
        if self.run_control(id, Step::StopPost, 0) {
            self.set_service_state(id, ServiceState::StopPost);
        } else {
            self.enter_signal(id, ServiceState::FinalSigterm, ServiceResult::Resources);
        }
    }

    /// Signals the remaining processes and waits for them. Continues immediately if there are none.
    pub(crate) fn enter_signal(&mut self, id: UnitId, state: ServiceState, result: ServiceResult) {
        use ServiceState::{FinalSigkill, FinalSigterm, StopSigkill, StopSigterm, StopWatchdog};
        self.service_mut(id).note(result);
        self.idle_waiting.retain(|waiting| *waiting != id);
        let kill = self.service(id).config.kill;
        let restarts = self
            .unit(id)
            .job
            .and_then(|job| self.jobs.get(&job))
            .is_some_and(|job| job.kind == JobKind::Restart);
        let hard = matches!(state, StopSigkill | FinalSigkill);
        let signal = match state {
            StopSigkill | FinalSigkill => kill.final_signal,
            StopWatchdog => kill.watchdog_signal,
            _ if restarts => kill.restart_signal,
            _ => kill.signal,
        };
        if self.kill_service(id, signal, hard) {
            let limit = self.stop_limit(id);
            self.arm(id, limit);
            self.set_service_state(id, state);
            return;
        }
        match state {
            StopWatchdog | StopSigterm if kill.send_sigkill => {
                self.enter_signal(id, StopSigkill, ServiceResult::Success);
            }
            StopWatchdog | StopSigterm | StopSigkill => self.enter_stop_post(id, ServiceResult::Success),
            FinalSigterm if kill.send_sigkill => self.enter_signal(id, FinalSigkill, ServiceResult::Success),
            _ => self.enter_dead(id, ServiceResult::Success, true),
        }
    }

    /// Signals the processes that the kill mode selects. Returns true if there is an exit to wait for.
    fn kill_service(&mut self, id: UnitId, signal: i32, hard: bool) -> bool {
        let service = self.service(id);
        let kill = service.config.kill;
        if kill.mode == KillMode::None {
            return false;
        }
        let signals: &[i32] = match (hard, kill.send_sighup) {
            (true, _) => &[signal],
            (false, true) => &[signal, libc::SIGHUP, libc::SIGCONT],
            (false, false) => &[signal, libc::SIGCONT],
        };
        let known: Vec<i32> = service.main_pid.into_iter().chain(service.control_pid).collect();
        let foreign = if service.main_is_foreign { service.main_pid } else { None };
        let mut wait = false;
        for pid in &known {
            wait |= self.send(*pid, signals) && (foreign != Some(*pid) || self.is_alive(*pid));
        }
        if kill.mode == KillMode::ControlGroup || (kill.mode == KillMode::Mixed && hard) {
            wait |= self.kill_others(id, known, signals);
        }
        wait
    }

    /// Signals the unit's processes that are not in `signalled`. Returns true if the cgroup had any such process.
    fn kill_others(&mut self, id: UnitId, mut signalled: Vec<i32>, signals: &[i32]) -> bool {
        let Some(path) = self.unit(id).cgroup.clone() else {
            for pid in signalled {
                self.host.kill(-pid, signals[0]);
            }
            return false;
        };
        for round in 0..ROUNDS {
            let mut fresh = self.host.processes(Group::Cgroup(&path));
            fresh.retain(|pid| !signalled.contains(pid));
            if fresh.is_empty() {
                return round > 0;
            }
            if signals[0] == libc::SIGKILL {
                // This also kills processes that are forked meanwhile. On kernels before 5.14, later rounds of the loop
                // catch them.
                self.host.perform(Effect::KillCgroup(&path));
            }
            for pid in &fresh {
                self.send(*pid, signals);
            }
            signalled.extend(fresh);
        }
        true
    }

    /// Sends the signals to a process. Returns whether the first signal was delivered.
    fn send(&mut self, pid: i32, signals: &[i32]) -> bool {
        signals.iter().take_while(|signal| self.host.kill(pid, **signal)).count() > 0
    }

    pub(crate) fn enter_dead(&mut self, id: UnitId, result: ServiceResult, allow_restart: bool) {
        let stop_queued = self.stop_is_queued(id);
        let service = self.service_mut(id);
        service.note(result);
        service.control_command = None;
        service.control_pid = None;
        let end = match service.result {
            ServiceResult::Success | ServiceResult::SkipCondition => ServiceState::Dead,
            _ => ServiceState::Failed,
        };
        let restart =
            allow_restart && !stop_queued && self.shutdown.is_none() && self.service(id).shall_restart();
        self.service_mut(id).will_restart = restart;
        self.set_service_state(id, end);
        self.service_mut(id).will_restart = false;
        if end == ServiceState::Failed {
            let why = self.service(id).result.name();
            self.log_unit(id, 4, &format!("Failed with result '{why}'."));
        }
        if restart {
            let after = self.service(id).config.restart_after;
            self.set_service_state(id, ServiceState::AutoRestart);
            self.deadlines.set(Timeout::Service(id), self.host.now().after(after));
        } else {
            self.service_mut(id).forbid_restart = false;
        }
        self.clean_up_service(id);
    }

    pub(crate) fn enter_restart(&mut self, id: UnitId) {
        if self.stop_is_queued(id) {
            return;
        }
        let restarts = {
            let service = self.service_mut(id);
            service.restarts += 1;
            service.restarts
        };
        if let Err(error) = self.enqueue(id, JobKind::Restart, units_api::JobMode::Replace) {
            self.log_unit(id, 4, &format!("Failed to schedule restart job: {error}"));
            return self.enter_dead(id, ServiceResult::Resources, false);
        }
        self.log_unit(id, 6, &format!("Scheduled restart job, restart counter is at {restarts}."));
    }
}
