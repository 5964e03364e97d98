//! Finds the main process of a service that forks: by its PID file, or by guessing.

use std::path::Path;
use std::time::Duration;

use crate::deadlines::Timeout;
use crate::host::{Group, Host};
use crate::ids::UnitId;
use crate::service::Execution;
use crate::states::{ServiceResult, ServiceState};
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Finds the daemon after the first process of a forking service has exited successfully.
    pub(super) fn forked(&mut self, id: UnitId) {
        if self.service(id).config.pid_file.is_some() {
            if self.read_pid_file(id) {
                return self.enter_start_post(id);
            }
            // The daemon may write its PID file a moment later.
            return self.retry_pid_file(id);
        }
        if self.service(id).config.guess_main_pid {
            self.guess_main_pid(id);
        }
        self.enter_start_post(id);
    }

    fn retry_pid_file(&mut self, id: UnitId) {
        let at = self.host.now().after(Duration::from_millis(50));
        self.deadlines.set(Timeout::PidFile(id), at);
    }

    pub(crate) fn pid_file_due(&mut self, id: UnitId) {
        if self.service(id).state != ServiceState::Start {
            return;
        }
        if self.read_pid_file(id) {
            self.enter_start_post(id);
        } else if self.unit(id).cgroup.is_some() && !self.has_processes(id) {
            self.enter_signal(id, ServiceState::StopSigterm, ServiceResult::Protocol);
        } else {
            self.retry_pid_file(id);
        }
    }

    fn read_pid_file(&mut self, id: UnitId) -> bool {
        let Some(path) = &self.service(id).config.pid_file else { return false };
        let pid = self.host.read(Path::new(path)).ok().and_then(|text| text.trim().parse::<i32>().ok());
        let Some(pid) = pid.filter(|pid| *pid > 1 && self.is_alive(*pid)) else { return false };
        self.set_main_pid(id, pid);
        true
    }

    /// Guesses the main process: the only remaining process, or the parent of all the others.
    fn guess_main_pid(&mut self, id: UnitId) {
        let Some(path) = &self.unit(id).cgroup else { return };
        let pids = self.host.processes(Group::Cgroup(path));
        let roots: Vec<_> = pids
            .iter()
            .filter(|pid| {
                self.host
                    .process(**pid)
                    .is_some_and(|status| status.is_child || !pids.contains(&status.parent))
            })
            .copied()
            .collect();
        if let [pid] = roots[..] {
            self.set_main_pid(id, pid);
        }
    }

    pub(crate) fn set_main_pid(&mut self, id: UnitId, pid: i32) {
        let foreign = !self.host.process(pid).is_some_and(|status| status.is_child);
        if let Some(old) = self.service(id).main_pid {
            self.pids.remove(&old);
        }
        let started = self.host.wall_clock();
        let service = self.service_mut(id);
        service.main_pid = Some(pid);
        service.main_known = true;
        service.main_is_foreign = foreign;
        service.main_execution = Some(Execution { pid, exit: None, started, ended: 0 });
        self.pids.insert(pid, id);
    }
}
