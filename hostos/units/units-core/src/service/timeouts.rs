//! Handles the timeouts of a service's states, and the expiry of its watchdog.

use crate::host::Host;
use crate::ids::UnitId;
use crate::states::{ServiceResult, ServiceState};
use crate::units::Units;

impl<H: Host> Units<H> {
    pub(crate) fn service_timed_out(&mut self, id: UnitId) {
        use ServiceState::{
            AutoRestart, Condition, FinalSigkill, FinalSigterm, Reload, Running, Start, StartPost, StartPre,
            Stop, StopPost, StopSigkill, StopSigterm, StopWatchdog,
        };
        let state = self.service(id).state;
        let timeout = ServiceResult::Timeout;
        let send_sigkill = self.service(id).config.kill.send_sigkill;
        if state == Start && self.idle_waiting.contains(&id) {
            return self.enter_start(id);
        }
        if !matches!(state, AutoRestart) {
            self.log_unit(id, 4, &format!("State '{}' timed out.", state.name()));
        }
        match state {
            Condition | StartPre | Start | StartPost => self.enter_signal(id, StopSigterm, timeout),
            Running => self.enter_stop(id, timeout),
            Reload => {
                if let Some(pid) = self.service(id).control_pid {
                    self.host.kill(pid, libc::SIGKILL);
                }
                self.service_mut(id).reload_result = timeout;
                self.service_mut(id).control_pid = None;
                self.enter_running(id, ServiceResult::Success);
            }
            Stop => self.enter_signal(id, StopSigterm, timeout),
            StopWatchdog => self.enter_signal(id, StopSigkill, timeout),
            StopSigterm if send_sigkill => self.enter_signal(id, StopSigkill, timeout),
            StopSigterm | StopSigkill => self.enter_stop_post(id, timeout),
            StopPost => self.enter_signal(id, FinalSigterm, timeout),
            FinalSigterm if send_sigkill => self.enter_signal(id, FinalSigkill, timeout),
            FinalSigterm => self.enter_dead(id, timeout, false),
            FinalSigkill => self.enter_dead(id, timeout, true),
            AutoRestart => self.enter_restart(id),
            ServiceState::Dead | ServiceState::Failed | ServiceState::Exited => {}
        }
    }

    pub(crate) fn watchdog_expired(&mut self, id: UnitId) {
        if self.service(id).state == ServiceState::Running {
            self.log_unit(id, 3, "Watchdog timeout!");
            self.enter_signal(id, ServiceState::StopWatchdog, ServiceResult::Watchdog);
        }
    }
}
