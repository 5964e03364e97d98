//! Shuts the machine down by stopping every unit in reverse order. A unit that sets `TimeoutStopSec=` gets that time,
//! up to 30 minutes. All other units share [`Options::shutdown_deadline`](crate::Options). Remaining processes are
//! killed.
//!
//! Containers are stopped after the units. Normally the engine has stopped them by then, so this module has containers
//! to signal only if the engine was not running.

use std::time::Duration;

use units_api::{ErrorKind, JobMode, ShutdownAction, WireError};

use crate::deadlines::Timeout;
use crate::event::Event;
use crate::host::{Effect, Group, Host};
use crate::ids::UnitId;
use crate::moment::Moment;
use crate::states::{JobKind, JobResult};
use crate::unit::Detail;
use crate::units::Units;

/// The part of the deadline that is reserved for killed processes to exit.
const KILL_GRACE: Duration = Duration::from_millis(700);

/// The minimum time that containers get to stop. If more time remains until the shutdown deadline, they get all of that
/// time.
const CONTAINERS: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The longest time for which a unit can delay a shutdown, regardless of its own timeout.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug)]
pub(crate) struct Shutdown {
    action: ShutdownAction,
    began: Moment,
    /// Whether a running unit sets its own stop timeout, which lets the shutdown deadline be extended. It is cleared if
    /// all such units stop within the first half of the normal deadline.
    has_explicit_timeout: bool,
    /// Whether the deadline has passed and the remaining processes were sent SIGKILL.
    forced: bool,
    /// The init processes of the containers that are being stopped, and their deadline. Containers are stopped after
    /// all units.
    containers: Option<(Vec<i32>, Moment)>,
}

impl<H: Host> Units<H> {
    /// Begins to stop all units. A second call only changes the shutdown action.
    pub fn begin_shutdown(&mut self, action: ShutdownAction, reason: &str) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.action = action;
            return;
        }
        self.log(5, &format!("shutting down ({action:?}): {reason}"));
        self.host.perform(Effect::Emit(&Event::ShuttingDown { action, reason: reason.to_owned() }));
        let now = self.host.now();
        let has_explicit_timeout = self.running_units().into_iter().any(|id| self.has_stop_timeout(id));
        // Once this is set, `stop_limit` returns the timeouts that apply during a shutdown.
        self.shutdown =
            Some(Shutdown { action, began: now, has_explicit_timeout, forced: false, containers: None });
        self.cancel_starts();
        let target = self.load(&"shutdown.target".parse().expect("a valid name"));
        // Units conflict with this target by default, so starting it stops them. The loop stops the remaining units.
        let _ = self.enqueue(target, JobKind::Start, JobMode::Replace);
        for id in self.running_units() {
            if self
                .unit(id)
                .job
                .is_none_or(|job| self.jobs.get(&job).is_some_and(|job| job.kind != JobKind::Stop))
            {
                let _ = self.enqueue(id, JobKind::Stop, JobMode::Replace);
            }
            self.shorten_stop_timeout(id, now);
        }
        let limit = self.options.shutdown_deadline.saturating_sub(KILL_GRACE);
        self.deadlines.set(Timeout::Shutdown, now.after(limit));
    }

    /// Cancels the queued starts, because a unit that started now would have no job to stop it.
    fn cancel_starts(&mut self) {
        let starts: Vec<_> =
            self.jobs.iter().filter(|(_, job)| job.kind != JobKind::Stop).map(|(id, _)| *id).collect();
        for job in starts {
            self.finish_job(job, JobResult::Canceled, false);
        }
    }

    pub(crate) fn check_not_shutting_down(&self, kind: JobKind) -> Result<(), WireError> {
        if self.shutdown.is_some() && kind != JobKind::Stop {
            return Err(WireError {
                kind: ErrorKind::ShuttingDown,
                message: "the machine is going down".into(),
            });
        }
        Ok(())
    }

    fn has_stop_timeout(&self, id: UnitId) -> bool {
        matches!(&self.unit(id).detail, Detail::Service(service) if service.config.explicit_timeout_stop)
    }

    /// How long a step of stopping a service may take.
    pub(crate) fn stop_limit(&self, id: UnitId) -> Option<Duration> {
        let limit = self.service(id).config.timeout_stop;
        if self.shutdown.is_none() || self.has_stop_timeout(id) {
            return limit;
        }
        let short = self.options.shutdown_deadline;
        Some(limit.map_or(short, |limit| limit.min(short)))
    }

    /// Applies the shutdown's timeout to a service that was already stopping.
    fn shorten_stop_timeout(&mut self, id: UnitId, now: Moment) {
        let stopping =
            matches!(&self.unit(id).detail, Detail::Service(service) if service.state.is_stopping());
        if !stopping {
            return;
        }
        if let Some(latest) = self.stop_limit(id).map(|limit| now.after(limit))
            && self.deadlines.get(Timeout::Service(id)).is_none_or(|at| at > latest)
        {
            self.deadlines.set(Timeout::Service(id), latest);
        }
    }

    fn running_units(&self) -> Vec<UnitId> {
        let all = (0..self.units.len()).filter_map(|index| u32::try_from(index).ok()).map(UnitId);
        all.filter(|id| {
            let unit = self.unit(*id);
            !unit.active.is_down()
                && !crate::builtin::is_perpetual(unit.name.as_str())
                && unit.name.as_str() != "shutdown.target"
        })
        .collect()
    }

    /// Returns the units that a shutdown waits for: units with processes, and units with data to write to disk.
    fn awaited_units(&self) -> Vec<UnitId> {
        let awaited = |id: &UnitId| {
            matches!(self.unit(*id).detail, Detail::Service(_) | Detail::Mount(_) | Detail::Swap(_))
        };
        self.running_units().into_iter().filter(awaited).collect()
    }

    /// Completes the shutdown once no unit has processes left.
    pub(crate) fn check_shutdown(&mut self) {
        let Some(shutdown) = &self.shutdown else { return };
        let action = shutdown.action;
        // The deadline is not extended if all units with an explicit timeout stop early, as the engine does when it has
        // no containers.
        let is_early = self.host.now() < shutdown.began.after(self.options.shutdown_deadline / 2);
        if is_early
            && !self.running_units().into_iter().any(|id| self.has_stop_timeout(id))
            && let Some(shutdown) = &mut self.shutdown
        {
            shutdown.has_explicit_timeout = false;
        }
        if self.finished.is_none() && self.awaited_units().is_empty() && !self.containers_are_stopping() {
            self.finish(action);
        }
    }

    /// Returns whether any signalled container is still stopping.
    fn containers_are_stopping(&mut self) -> bool {
        if !self.options.pid1 {
            return false;
        }
        let now = self.host.now();
        let limit = self.options.shutdown_deadline;
        let Some(shutdown) = &mut self.shutdown else { return false };
        let (left, until) = shutdown.containers.get_or_insert_with(|| {
            let found = self.host.processes(Group::Containers);
            for pid in &found {
                self.host.kill(*pid, libc::SIGTERM);
            }
            (found, shutdown.began.after(limit).max(now.after(CONTAINERS)))
        });
        left.retain(|pid| self.host.process(*pid).is_some_and(|status| status.alive));
        let wait = !left.is_empty() && now < *until;
        if wait {
            self.deadlines.set(Timeout::Shutdown, now.after(POLL_INTERVAL));
        }
        wait
    }

    pub(crate) fn shutdown_deadline_passed(&mut self) {
        let Some(shutdown) = &self.shutdown else { return };
        let action = shutdown.action;
        let forced = shutdown.forced;
        if self.awaited_units().is_empty() {
            // Only containers can be left, and `check_shutdown` waits for them.
            return;
        }
        if forced {
            return self.finish(action);
        }
        let now = self.host.now();
        let left = self.awaited_units();
        let names: Vec<_> = left.iter().map(|id| self.unit(*id).name.to_string()).collect();
        if let Some(until) = self.stated_end(&left, now) {
            let seconds = until.since(now).as_secs();
            self.log(5, &format!("waiting up to {seconds} s more for {}", names.join(" ")));
            return self.deadlines.set(Timeout::Shutdown, until.after(KILL_GRACE));
        }
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.forced = true;
        }
        self.log(4, &format!("shutdown takes too long, killing what is left: {}", names.join(" ")));
        for id in self.running_units() {
            if let Some(path) = self.unit(id).cgroup.clone() {
                self.host.perform(Effect::KillCgroup(&path));
            }
            if let Detail::Service(service) = &self.unit(id).detail {
                for pid in service.main_pid.into_iter().chain(service.control_pid) {
                    self.host.kill(-pid, libc::SIGKILL);
                    self.host.kill(pid, libc::SIGKILL);
                }
            }
        }
        // A moment for the exits to arrive.
        self.deadlines.set(Timeout::Shutdown, self.host.now().after(KILL_GRACE));
    }

    /// Returns an extended shutdown deadline, which gives the units in `left` the time that they still need to stop.
    /// Returns `None` if there is nothing left to wait for, or if the deadline may not be extended.
    ///
    /// It may be extended only if a unit with an explicit stop timeout was still running halfway to the normal
    /// deadline. That unit may have stopped since: other units may have waited for it, and still need their own time to
    /// stop.
    fn stated_end(&self, left: &[UnitId], now: Moment) -> Option<Moment> {
        let shutdown = self.shutdown.as_ref().filter(|shutdown| shutdown.has_explicit_timeout)?;
        let end = shutdown.began.after(SHUTDOWN_TIMEOUT);
        let needs = |id: &UnitId| {
            let Detail::Service(service) = &self.unit(*id).detail else {
                return self.deadlines.get(Timeout::Work(*id));
            };
            match self.deadlines.get(Timeout::Service(*id)) {
                Some(at) if service.state.is_stopping() => Some(at),
                _ => Some(self.stop_limit(*id).map_or(end, |limit| now.after(limit))),
            }
        };
        left.iter().filter_map(needs).max().map(|until| until.min(end)).filter(|until| *until > now)
    }

    fn finish(&mut self, action: ShutdownAction) {
        self.log(5, "all units have stopped");
        self.finished = Some(action);
    }
}
