//! The process that performs a [`Task`] for a mount, swap or device unit, and its deadline.

use std::time::Duration;

use crate::deadlines::Timeout;
use crate::exit::Exit;
use crate::host::{Host, Program, Task};
use crate::ids::UnitId;
use crate::unit::Detail;
use crate::units::Units;

/// The process that a mount, swap or device unit waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    pub(crate) pid: Option<i32>,
}

/// How the process of a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkResult {
    Done,
    Failed,
    TimedOut,
}

impl<H: Host> Units<H> {
    /// Starts the task, and returns false if no process was started. `end_work` is called when the task ends, or at the
    /// latest after `limit`.
    pub(crate) fn start_work(&mut self, id: UnitId, limit: Option<Duration>, task: Task) -> bool {
        let spawned = self.host.spawn(Program::Task(&self.units[id.index()].name, task));
        let Ok(pid) = spawned.inspect_err(|message| self.log_unit(id, 3, message)) else { return false };
        self.pids.insert(pid, id);
        if let Some(work) = self.work_mut(id) {
            work.pid = Some(pid);
        }
        match limit {
            Some(limit) => self.deadlines.set(Timeout::Work(id), self.host.now().after(limit)),
            None => self.deadlines.clear(Timeout::Work(id)),
        }
        true
    }

    fn work_mut(&mut self, id: UnitId) -> Option<&mut Work> {
        match &mut self.unit_mut(id).detail {
            Detail::Mount(mount) => Some(&mut mount.work),
            Detail::Swap(swap) => Some(&mut swap.work),
            Detail::Device(device) => Some(&mut device.work),
            _ => None,
        }
    }

    /// Cancels a unit's task without reporting a result.
    pub(crate) fn cancel_work(&mut self, id: UnitId) {
        self.deadlines.clear(Timeout::Work(id));
        if let Some(pid) = self.work_mut(id).and_then(|work| work.pid.take()) {
            self.host.kill(pid, libc::SIGKILL);
        }
    }

    pub(crate) fn work_process_ended(&mut self, id: UnitId, pid: i32, exit: Exit) {
        if self.work_mut(id).is_some_and(|work| work.pid == Some(pid)) {
            let result = if exit == Exit::Code(0) { WorkResult::Done } else { WorkResult::Failed };
            self.end_work(id, result);
        }
    }

    pub(crate) fn work_timed_out(&mut self, id: UnitId) {
        if let Some(pid) = self.work_mut(id).and_then(|work| work.pid) {
            // A process that is blocked on a dead server may survive SIGKILL, so the unit does not wait for its exit.
            self.host.kill(pid, libc::SIGKILL);
            self.log_unit(id, 4, &format!("State '{}' timed out.", self.unit(id).sub));
            self.end_work(id, WorkResult::TimedOut);
        }
    }

    fn end_work(&mut self, id: UnitId, result: WorkResult) {
        self.deadlines.clear(Timeout::Work(id));
        if let Some(work) = self.work_mut(id) {
            work.pid = None;
        }
        match self.unit(id).detail {
            Detail::Mount(_) => self.mount_work_ended(id, result),
            Detail::Swap(_) => self.swap_work_ended(id, result),
            Detail::Device(_) => self.device_work_ended(id, result),
            _ => {}
        }
    }
}
