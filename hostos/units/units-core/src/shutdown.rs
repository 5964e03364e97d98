//! Going down: stop every unit in reverse order. A unit that states `TimeoutStopSec=` gets that time, also here; the
//! others have [`Options::shutdown_deadline`](crate::Options) together. What is left is killed.
//!
//! The engine stops its own containers. Those that are signalled here have outlived an engine that was not running.
//!
//! A stated timeout is honoured up to 30 minutes. Containers end after the units.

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

/// Kept of the deadline for the exits of what had to be killed.
const KILL_GRACE: Duration = Duration::from_millis(700);

/// Containers have what is left of the deadline, and at least this.
const CONTAINERS: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// No unit keeps a machine from going down for longer, whatever it states.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug)]
pub(crate) struct Shutdown {
    action: ShutdownAction,
    began: Moment,
    /// A unit states how long it takes to stop.
    has_explicit_timeout: bool,
    /// The deadline has passed; what was left got SIGKILL.
    forced: bool,
    /// Containers that are stopping now that all units have stopped, and until when they may.
    containers: Option<(Vec<i32>, Moment)>,
}

impl<H: Host> Units<H> {
    /// Begins to stop everything; a second call changes nothing but the action.
    pub fn begin_shutdown(&mut self, action: ShutdownAction, reason: &str) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.action = action;
            return;
        }
        self.log(5, &format!("shutting down ({action:?}): {reason}"));
        self.host.perform(Effect::Emit(&Event::ShuttingDown { action, reason: reason.to_owned() }));
        let now = self.host.now();
        let has_explicit_timeout = self.running_units().into_iter().any(|id| self.has_stop_timeout(id));
        // From here on each unit has its limit for shutdowns.
        self.shutdown =
            Some(Shutdown { action, began: now, has_explicit_timeout, forced: false, containers: None });
        self.cancel_starts();
        let target = self.load(&"shutdown.target".parse().expect("a valid name"));
        // Everything conflicts with this target by default; the rest is stopped one by one.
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

    /// A unit that started from now on would have no job to stop it.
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

    /// A service that began to stop before the shutdown has no more time than the others.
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

    /// Units whose end a shutdown waits for: those with processes, and what must be written to disk.
    fn awaited_units(&self) -> Vec<UnitId> {
        let awaited = |id: &UnitId| {
            matches!(self.unit(*id).detail, Detail::Service(_) | Detail::Mount(_) | Detail::Swap(_))
        };
        self.running_units().into_iter().filter(awaited).collect()
    }

    /// Done when no process of a unit is left.
    pub(crate) fn check_shutdown(&mut self) {
        let Some(shutdown) = &self.shutdown else { return };
        let action = shutdown.action;
        // A unit that did not need its time, as the engine without containers, earns the others none.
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

    /// True while containers that were signalled to stop still do.
    fn containers_are_stopping(&mut self) -> bool {
        if !self.options.pid1 {
            return false;
        }
        let (now, limit) = (self.host.now(), self.options.shutdown_deadline);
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
        let (action, forced) = (shutdown.action, shutdown.forced);
        if self.awaited_units().is_empty() {
            // Only containers are waited for, which `check_shutdown` does.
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

    /// Until when the units that are left may take, by what one of them states (or stated: what waited for it
    /// stops only now). Nothing if there is nothing more to wait for.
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
