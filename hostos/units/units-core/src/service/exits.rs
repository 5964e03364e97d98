//! Handles a service's process exits and OOM kills, and its cgroup becoming empty.

use crate::config::service::{NotifyAccess, OomPolicy, ServiceType, Step};
use crate::exit::Exit;
use crate::host::Host;
use crate::ids::UnitId;
use crate::states::{ServiceResult, ServiceState};
use crate::units::Units;

impl<H: Host> Units<H> {
    pub(crate) fn service_process_ended(&mut self, id: UnitId, pid: i32, exit: Exit) {
        let service = self.service(id);
        if service.main_pid == Some(pid) {
            self.main_ended(id, exit);
        } else if service.control_pid == Some(pid) {
            self.control_ended(id, exit);
        }
    }

    fn classify(&self, id: UnitId, exit: Exit, daemon: bool) -> ServiceResult {
        if exit.is_clean(daemon, &self.service(id).config.success_status) {
            return ServiceResult::Success;
        }
        match exit {
            Exit::Code(_) => ServiceResult::ExitCode,
            Exit::Signal(_) => ServiceResult::Signal,
            Exit::Dumped(_) => ServiceResult::CoreDump,
        }
    }

    fn main_ended(&mut self, id: UnitId, exit: Exit) {
        let daemon = self.service(id).config.kind != ServiceType::Oneshot;
        let mut result = self.classify(id, exit, daemon);
        let now = self.host.wall_clock();
        let killed_for_memory = self.note_oom_kills(id);
        let service = self.service_mut(id);
        let command = service.main_command.take();
        let commands = service.config.commands(Step::Start);
        let ignored =
            command.and_then(|index| commands.get(index)).is_some_and(|command| command.ignore_failure);
        let next = command.map(|index| index + 1).filter(|next| *next < commands.len());
        if ignored {
            result = ServiceResult::Success;
        } else if result != ServiceResult::Success
            && killed_for_memory
            && service.config.oom_policy != OomPolicy::Continue
        {
            result = ServiceResult::OomKill;
        }
        service.main_pid = None;
        service.main_exit = Some(exit);
        if let Some(execution) = &mut service.main_execution {
            execution.exit = Some(exit);
            execution.ended = now;
        }
        if service.result == ServiceResult::Success {
            service.result = result;
        }
        if exit != Exit::Code(0) {
            self.log_unit(id, 5, &format!("Main process exited, {}", exit.describe()));
        }
        match next {
            Some(next)
                if result == ServiceResult::Success && self.service(id).state == ServiceState::Start =>
            {
                if !self.run_main(id, next) {
                    self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Resources);
                }
            }
            _ => self.after_main(id, result),
        }
    }

    /// Returns whether the unit has had an OOM kill since the last check.
    fn note_oom_kills(&mut self, id: UnitId) -> bool {
        let Some(kills) = self.unit(id).cgroup.as_deref().map(|path| self.host.cgroup(path).oom_kills) else {
            return false;
        };
        if kills <= self.service(id).oom_kills {
            return false;
        }
        self.service_mut(id).oom_kills = kills;
        self.log_unit(id, 5, "A process of this unit has been killed by the OOM killer.");
        true
    }

    /// Applies `OOMPolicy=`, which decides whether a service keeps running after losing a process.
    pub(crate) fn check_oom_kills(&mut self, id: UnitId) {
        use ServiceState::{
            Condition, Exited, FinalSigkill, FinalSigterm, Reload, Running, Start, StartPost, StartPre, Stop,
            StopPost, StopSigterm,
        };
        if !self.note_oom_kills(id) {
            return;
        }
        let hard = match self.service(id).config.oom_policy {
            OomPolicy::Continue => return,
            OomPolicy::Stop => false,
            OomPolicy::Kill => true,
        };
        let result = ServiceResult::OomKill;
        match self.service(id).state {
            Condition | StartPre | Start | StartPost | Reload | Running | Exited | Stop if hard => {
                self.enter_signal(id, FinalSigkill, result);
            }
            Condition | StartPre | Start | StartPost | Reload | Stop => {
                self.enter_signal(id, StopSigterm, result)
            }
            Running | Exited => self.enter_stop(id, result),
            StopPost | FinalSigterm => self.enter_signal(id, FinalSigkill, result),
            _ => {}
        }
    }

    fn after_main(&mut self, id: UnitId, result: ServiceResult) {
        use ServiceState::{
            FinalSigkill, FinalSigterm, Reload, Running, Start, StartPost, StopSigkill, StopSigterm,
            StopWatchdog,
        };
        let service = self.service(id);
        let control_runs = service.control_pid.is_some();
        match service.state {
            Start if service.config.kind == ServiceType::Oneshot => {
                if result == ServiceResult::Success {
                    self.enter_start_post(id);
                } else {
                    self.enter_signal(id, StopSigterm, result);
                }
            }
            Start if service.config.kind == ServiceType::Notify => {
                if result != ServiceResult::Success {
                    self.enter_signal(id, StopSigterm, result);
                } else if !service.config.remain_after_exit
                    || service.config.notify_access == NotifyAccess::Main
                {
                    self.enter_signal(id, StopSigterm, ServiceResult::Protocol);
                }
            }
            Start | Running => self.enter_running(id, result),
            StartPost | Reload if !control_runs => self.enter_stop(id, result),
            StopWatchdog | StopSigterm | StopSigkill if !control_runs => self.enter_stop_post(id, result),
            FinalSigterm | FinalSigkill if !control_runs => self.enter_dead(id, result, true),
            _ => {}
        }
    }

    fn control_ended(&mut self, id: UnitId, exit: Exit) {
        let mut result = self.classify(id, exit, false);
        let service = self.service_mut(id);
        service.control_pid = None;
        let Some((step, index)) = service.control_command.take() else { return };
        let commands = service.config.commands(step);
        let is_condition = step == Step::Condition;
        if commands.get(index).is_some_and(|command| command.ignore_failure) && !is_condition {
            result = ServiceResult::Success;
        }
        let next = (index + 1 < commands.len()).then_some(index + 1);
        if exit != Exit::Code(0) {
            self.log_unit(id, 5, &format!("Control process exited, {}", exit.describe()));
        }
        match next {
            Some(next) if result == ServiceResult::Success => {
                if !self.run_control(id, step, next) {
                    self.control_could_not_run(id);
                }
            }
            _ => self.after_control(id, result, exit),
        }
    }

    fn control_could_not_run(&mut self, id: UnitId) {
        use ServiceState::{Reload, StopPost};
        match self.service(id).state {
            StopPost => self.enter_signal(id, ServiceState::FinalSigterm, ServiceResult::Resources),
            Reload => {
                self.service_mut(id).reload_result = ServiceResult::Resources;
                self.enter_running(id, ServiceResult::Success);
            }
            _ => self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Resources),
        }
    }

    fn after_control(&mut self, id: UnitId, result: ServiceResult, exit: Exit) {
        use ServiceState::{
            Condition, FinalSigkill, FinalSigterm, Reload, Start, StartPost, StartPre, Stop, StopPost,
            StopSigkill, StopSigterm, StopWatchdog,
        };
        let main_runs = self.service(id).main_pid.is_some();
        let well = result == ServiceResult::Success;
        match self.service(id).state {
            Condition if well => self.enter_start_pre(id),
            // Exit codes 1 to 254 skip the start. Code 255 and signals are failures.
            Condition if matches!(exit, Exit::Code(code) if code < 255) => {
                self.enter_signal(id, StopSigterm, ServiceResult::SkipCondition);
            }
            StartPre if well => self.enter_start(id),
            Start if well => self.forked(id),
            StartPost if well => self.enter_running(id, ServiceResult::Success),
            Condition | StartPre | Start | StartPost => self.enter_signal(id, StopSigterm, result),
            Reload => {
                self.service_mut(id).reload_result = result;
                self.enter_running(id, ServiceResult::Success);
            }
            Stop => self.enter_signal(id, StopSigterm, result),
            StopWatchdog | StopSigterm | StopSigkill if !main_runs => self.enter_stop_post(id, result),
            StopPost => self.enter_signal(id, FinalSigterm, result),
            FinalSigterm | FinalSigkill if !main_runs => self.enter_dead(id, result, true),
            _ => {}
        }
    }

    /// Handles the exit of the unit's last process.
    pub(crate) fn service_is_empty(&mut self, id: UnitId) {
        use ServiceState::{
            FinalSigkill, FinalSigterm, Running, Start, StopPost, StopSigkill, StopSigterm, StopWatchdog,
        };
        let service = self.service(id);
        if service.main_pid.is_some() || service.control_pid.is_some() {
            // Wait until the process is reaped, unless only a foreign main process is left: that is never reaped here.
            if !(service.main_is_foreign && service.control_pid.is_none()) {
                return;
            }
            let pid = self.service_mut(id).main_pid.take();
            if let Some(pid) = pid {
                self.pids.remove(&pid);
            }
        }
        match self.service(id).state {
            Start if self.service(id).config.kind == ServiceType::Notify => {
                self.enter_stop_post(id, ServiceResult::Protocol);
            }
            Running => self.enter_running(id, ServiceResult::Success),
            StopWatchdog | StopSigterm | StopSigkill => self.enter_stop_post(id, ServiceResult::Success),
            StopPost | FinalSigterm | FinalSigkill => self.enter_dead(id, ServiceResult::Success, true),
            _ => {}
        }
    }
}
