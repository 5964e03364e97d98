//! The state transitions that take a service from `dead` to `running`, and those of a reload.

use std::time::Duration;

use crate::config::service::{ServiceType, Step};
use crate::deadlines::Timeout;
use crate::host::Host;
use crate::ids::UnitId;
use crate::states::{JobResult, ServiceResult, ServiceState, StartError};
use crate::units::Units;

impl<H: Host> Units<H> {
    pub(crate) fn service_start(&mut self, id: UnitId) -> Result<(), StartError> {
        let service = self.service(id);
        if service.state.is_stopping() {
            return Err(StartError::Wait);
        }
        if !matches!(service.state, ServiceState::Dead | ServiceState::Failed | ServiceState::AutoRestart) {
            return Ok(());
        }
        if !self.count_start(id) {
            self.log_unit(id, 4, "Start request repeated too quickly.");
            self.start_limit_was_hit(id);
            self.enter_dead(id, ServiceResult::StartLimitHit, false);
            return Err(StartError::Ends(JobResult::Failed));
        }
        if let Some(reason) = self.refused_slice(id) {
            self.log_unit(id, 3, &reason);
            self.enter_dead(id, ServiceResult::Resources, false);
            return Err(StartError::Ends(JobResult::Failed));
        }
        self.new_invocation(id);
        self.make_cgroup(id);
        let service = self.service_mut(id);
        service.result = ServiceResult::Success;
        service.reload_result = ServiceResult::Success;
        service.main_command = None;
        service.main_known = false;
        service.main_is_foreign = false;
        service.main_pid = None;
        service.main_exit = None;
        service.forbid_restart = false;
        service.notified_stopping = false;
        service.status_text.clear();
        self.enter_condition(id);
        Ok(())
    }

    pub(crate) fn service_reload(&mut self, id: UnitId) {
        self.service_mut(id).reload_result = ServiceResult::Success;
        let limit = self.service(id).config.timeout_start;
        self.arm(id, limit);
        if self.run_control(id, Step::Reload, 0) {
            self.set_service_state(id, ServiceState::Reload);
        } else {
            self.service_mut(id).reload_result = ServiceResult::Resources;
            self.enter_running(id, ServiceResult::Success);
        }
    }

    fn enter_condition(&mut self, id: UnitId) {
        if self.service(id).config.commands(Step::Condition).is_empty() {
            return self.enter_start_pre(id);
        }
        let limit = self.service(id).config.timeout_start;
        self.arm(id, limit);
        if self.run_control(id, Step::Condition, 0) {
            self.set_service_state(id, ServiceState::Condition);
        } else {
            self.enter_dead(id, ServiceResult::Resources, true);
        }
    }

    pub(crate) fn enter_start_pre(&mut self, id: UnitId) {
        self.service_mut(id).control_command = None;
        if self.service(id).config.commands(Step::StartPre).is_empty() {
            return self.enter_start(id);
        }
        self.kill_leftovers_of_control(id);
        let limit = self.service(id).config.timeout_start;
        self.arm(id, limit);
        if self.run_control(id, Step::StartPre, 0) {
            self.set_service_state(id, ServiceState::StartPre);
        } else {
            self.enter_dead(id, ServiceResult::Resources, true);
        }
    }

    pub(crate) fn enter_start(&mut self, id: UnitId) {
        self.service_mut(id).control_command = None;
        self.kill_leftovers_of_control(id);
        let service = self.service(id);
        let kind = service.config.kind;
        let limit = service.config.timeout_start;
        if service.config.commands(Step::Start).is_empty() {
            return self.enter_start_post(id);
        }
        if kind == ServiceType::Forking {
            self.arm(id, limit);
            if self.run_control(id, Step::Start, 0) {
                self.set_service_state(id, ServiceState::Start);
            } else {
                self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Resources);
            }
            return;
        }
        let at_once = matches!(kind, ServiceType::Simple | ServiceType::Idle);
        if kind == ServiceType::Idle && self.jobs.len() > 1 && !self.idle_waiting.contains(&id) {
            // Held back until the other jobs are done (or for five seconds).
            self.idle_waiting.push(id);
            self.set_service_state(id, ServiceState::Start);
            self.deadlines.set(Timeout::Service(id), self.host.now().after(Duration::from_secs(5)));
            return;
        }
        self.idle_waiting.retain(|waiting| *waiting != id);
        self.arm(id, if at_once { None } else { limit });
        if !self.run_main(id, 0) {
            return self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Resources);
        }
        if at_once {
            self.enter_start_post(id);
        } else {
            self.set_service_state(id, ServiceState::Start);
        }
    }

    pub(crate) fn start_idle_services(&mut self) {
        for id in std::mem::take(&mut self.idle_waiting) {
            if self.service(id).state == ServiceState::Start && self.service(id).main_pid.is_none() {
                self.idle_waiting.push(id);
                self.enter_start(id);
            }
        }
    }

    pub(crate) fn enter_start_post(&mut self, id: UnitId) {
        self.service_mut(id).control_command = None;
        self.reset_watchdog(id);
        if self.service(id).config.commands(Step::StartPost).is_empty() {
            return self.enter_running(id, ServiceResult::Success);
        }
        let limit = self.service(id).config.timeout_start;
        self.arm(id, limit);
        if self.run_control(id, Step::StartPost, 0) {
            self.set_service_state(id, ServiceState::StartPost);
        } else {
            self.enter_stop(id, ServiceResult::Resources);
        }
    }

    pub(crate) fn enter_running(&mut self, id: UnitId, result: ServiceResult) {
        self.service_mut(id).control_command = None;
        self.service_mut(id).note(result);
        if self.is_good(id) {
            if self.service(id).notified_stopping {
                return self.enter_stop_by_notify(id);
            }
            let limit = self.service(id).config.runtime_max;
            self.set_service_state(id, ServiceState::Running);
            self.arm(id, limit);
        } else if result != ServiceResult::Success {
            self.enter_signal(id, ServiceState::StopSigterm, result);
        } else if self.service(id).config.remain_after_exit {
            self.set_service_state(id, ServiceState::Exited);
        } else {
            self.enter_stop(id, ServiceResult::Success);
        }
    }

    /// Returns whether the processes that make up the service are still running.
    fn is_good(&self, id: UnitId) -> bool {
        let service = self.service(id);
        if service.main_pid.is_some() {
            return true;
        }
        // Without a known main process, any process of the unit will do.
        !service.main_known
            && self.unit(id).cgroup.as_deref().is_some_and(|path| self.host.cgroup(path).populated)
    }
}
