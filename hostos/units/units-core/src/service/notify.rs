//! Handles a service's `sd_notify` messages, and the notification that its program was executed.

use std::time::Duration;

use crate::config::service::{NotifyAccess, ServiceType};
use crate::deadlines::Timeout;
use crate::host::Host;
use crate::ids::UnitId;
use crate::states::ServiceState;
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Handles the successful `execve` of a `Type=exec` service.
    pub fn service_executed(&mut self, id: UnitId) {
        // The report may arrive after the unit has ended and was forgotten.
        if !self.is_service(id) {
            return;
        }
        let service = self.service(id);
        if service.state == ServiceState::Start
            && service.config.kind == ServiceType::Exec
            && service.main_pid.is_some()
        {
            self.enter_start_post(id);
        }
    }

    /// Handles an `sd_notify` message from a process that is allowed to send it.
    pub(crate) fn service_notified(&mut self, id: UnitId, pid: i32, message: &str) {
        let service = self.service(id);
        let allowed = match service.config.notify_access {
            NotifyAccess::None => false,
            NotifyAccess::Main => service.main_pid == Some(pid),
            NotifyAccess::Exec => service.main_pid == Some(pid) || service.control_pid == Some(pid),
            NotifyAccess::All => true,
        };
        if !allowed {
            return self.log_unit(
                id,
                4,
                &format!("Got notification message from PID {pid}, but reception is not permitted"),
            );
        }
        for line in message.lines() {
            self.apply_notification(id, line);
        }
        self.emit_state(id);
    }

    fn apply_notification(&mut self, id: UnitId, line: &str) {
        let Some((key, value)) = line.split_once('=') else { return };
        let state = self.service(id).state;
        match (key, value) {
            ("READY", "1")
                if state == ServiceState::Start && self.service(id).config.kind == ServiceType::Notify =>
            {
                self.enter_start_post(id);
            }
            ("STOPPING", "1") => {
                self.service_mut(id).notified_stopping = true;
                if state == ServiceState::Running {
                    self.enter_stop_by_notify(id);
                }
            }
            ("STATUS", text) => self.service_mut(id).status_text = text.to_owned(),
            ("MAINPID", pid) => {
                if let Some(pid) = pid.parse::<i32>().ok().filter(|pid| *pid > 1 && self.is_alive(*pid)) {
                    self.set_main_pid(id, pid);
                }
            }
            ("WATCHDOG", "1") => self.reset_watchdog(id),
            ("WATCHDOG", "trigger") => self.watchdog_expired(id),
            ("EXTEND_TIMEOUT_USEC", micros) => {
                if let Ok(micros) = micros.parse::<u64>() {
                    let until = self.host.now().after(Duration::from_micros(micros));
                    if self.deadlines.get(Timeout::Service(id)).is_some_and(|at| at < until) {
                        self.deadlines.set(Timeout::Service(id), until);
                    }
                }
            }
            _ => {}
        }
    }
}
