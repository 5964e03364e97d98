//! Routes the kernel's events about processes and cgroups to the units that they belong to.

use std::path::Path;

use crate::exit::Exit;
use crate::host::Host;
use crate::ids::UnitId;
use crate::unit::Detail;
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Handles the exit of a child that the supervisor has reaped.
    pub fn process_exited(&mut self, pid: i32, exit: Exit) {
        let Some(id) = self.pids.remove(&pid) else { return };
        if !self.is_service(id) {
            return self.work_process_ended(id, pid, exit);
        }
        self.service_process_ended(id, pid, exit);
        // Without cgroups, a unit is empty when its known processes have ended.
        if self.unit(id).cgroup.is_none() && !self.has_processes(id) {
            self.service_is_empty(id);
        }
    }

    /// Handles a cgroup that became empty or populated, or had an OOM kill. The caller must report process exits first.
    pub fn cgroup_changed(&mut self, id: UnitId) {
        if !self.is_service(id) {
            return;
        }
        self.check_oom_kills(id);
        if self.unit(id).cgroup.as_deref().is_some_and(|path| !self.host.cgroup(path).populated) {
            self.service_is_empty(id);
            if self.unit(id).active.is_down() {
                self.clean_up_service(id);
            }
        }
    }

    /// Handles an `sd_notify` message from a process of this unit.
    pub fn notified(&mut self, id: UnitId, pid: i32, message: &str) {
        if self.is_service(id) {
            self.service_notified(id, pid, message);
        }
    }

    /// Returns the unit that started a process, or whose cgroup it is in.
    pub fn unit_of_process(&self, pid: i32) -> Option<UnitId> {
        if let Some(id) = self.pids.get(&pid) {
            return Some(*id);
        }
        let root = self.options.cgroup_root.as_deref()?;
        let text = self.host.read(Path::new(&format!("/proc/{pid}/cgroup"))).ok()?;
        let own = text.lines().find_map(|line| line.strip_prefix("0::"))?;
        let (index, _) = self.units.iter().enumerate().find(|(_, unit)| {
            let below = unit.cgroup.as_deref().and_then(|path| path.strip_prefix(root).ok());
            below.is_some_and(|below| {
                let below = below.display().to_string();
                own.split_once(&below).is_some_and(|(_, rest)| rest.is_empty() || rest.starts_with('/'))
            })
        })?;
        u32::try_from(index).ok().map(UnitId)
    }

    pub(crate) fn is_alive(&self, pid: i32) -> bool {
        self.host.process(pid).is_some_and(|status| status.alive)
    }

    pub(crate) fn is_service(&self, id: UnitId) -> bool {
        matches!(self.unit(id).detail, Detail::Service(_))
    }
}
