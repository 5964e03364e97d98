//! Applies a running job to its unit: runs the checks before a start, then dispatches on the kind of unit.

use crate::config::conditions::{Condition, first_failed};
use crate::config::general::Relation;
use crate::host::Host;
use crate::ids::UnitId;
use crate::states::{ActiveState, JobResult, LoadState, StartError};
use crate::unit::Detail;
use crate::units::Units;

impl<H: Host> Units<H> {
    pub(crate) fn start_unit(&mut self, id: UnitId) -> Result<(), StartError> {
        let unit = self.unit(id);
        if unit.active.is_active() {
            return Err(StartError::Already);
        }
        if unit.load != LoadState::Loaded {
            return Err(StartError::Ends(JobResult::Invalid));
        }
        if unit.active != ActiveState::Activating {
            self.check_conditions(id)?;
        }
        let unbound = |other: UnitId| {
            !self.unit(other).active.is_active() && self.unit(id).is_related(Relation::After, other)
        };
        if self.unit(id).related(Relation::BindsTo).any(unbound) {
            return Err(StartError::Ends(JobResult::Dependency));
        }
        self.activate(id)
    }

    fn check_conditions(&mut self, id: UnitId) -> Result<(), StartError> {
        let unit = self.unit(id);
        let failed = |assert| {
            first_failed(&unit.config.conditions, assert, |kind, parameter| self.host.test(kind, parameter))
                .map(Condition::describe)
        };
        let condition = failed(false);
        let assert = failed(true);
        let description = unit.description().to_owned();
        self.unit_mut(id).condition_result = Some(condition.is_none());
        if let Some(text) = condition {
            self.log_unit(
                id,
                6,
                &format!("{description} was skipped because of an unmet condition check ({text})."),
            );
            return Err(StartError::Already);
        }
        if let Some(text) = assert {
            self.log_unit(id, 3, &format!("Assertion failed for {description} ({text})."));
            return Err(StartError::Ends(JobResult::Assert));
        }
        Ok(())
    }

    fn activate(&mut self, id: UnitId) -> Result<(), StartError> {
        match self.unit(id).detail {
            Detail::Service(_) => self.service_start(id),
            Detail::Timer(_) => self.timer_start(id),
            Detail::Path(_) => self.path_start(id),
            Detail::Socket(_) => self.socket_start(id),
            // The task of an earlier job is still running.
            Detail::Mount(_) | Detail::Swap(_) | Detail::Device(_)
                if self.unit(id).active == ActiveState::Activating =>
            {
                Ok(())
            }
            Detail::Mount(_) => self.mount_start(id),
            Detail::Swap(_) => self.swap_start(id),
            Detail::Device(_) => self.device_start(id),
            Detail::Slice(_) | Detail::Plain => {
                self.new_invocation(id);
                self.set_state(id, ActiveState::Active, "active");
                Ok(())
            }
        }
    }

    pub(crate) fn stop_unit(&mut self, id: UnitId) -> Result<(), StartError> {
        if self.unit(id).active.is_down() {
            return Err(StartError::Already);
        }
        match self.unit(id).detail {
            Detail::Service(_) => self.service_stop(id),
            Detail::Timer(_) => self.timer_stop(id),
            Detail::Path(_) => self.path_stop(id),
            Detail::Socket(_) => self.socket_stop(id),
            Detail::Mount(_) => self.mount_stop(id),
            Detail::Swap(_) => self.swap_stop(id),
            Detail::Device(_) => self.device_stop(id),
            Detail::Slice(_) | Detail::Plain => {
                if crate::builtin::is_perpetual(self.unit(id).name.as_str()) {
                    return Err(StartError::Ends(JobResult::Invalid));
                }
                self.set_state(id, ActiveState::Inactive, "dead");
            }
        }
        Ok(())
    }

    pub(crate) fn reload_unit(&mut self, id: UnitId) -> Result<(), StartError> {
        match self.unit(id).active {
            ActiveState::Reloading | ActiveState::Activating => Err(StartError::Wait),
            // The job may have been propagated, or queued before the file changed.
            ActiveState::Active if self.can_reload(id) => {
                self.service_reload(id);
                Ok(())
            }
            _ => Err(StartError::Ends(JobResult::Invalid)),
        }
    }

    /// Counts a start against the unit's start limit. Returns false if the limit is exceeded.
    pub(crate) fn count_start(&mut self, id: UnitId) -> bool {
        let now = self.host.now();
        let unit = self.unit_mut(id);
        let interval = unit.config.start_limit_interval;
        let burst = unit.config.start_limit_burst;
        if interval.is_zero() || burst == 0 {
            return true;
        }
        while unit.starts.front().is_some_and(|first| now.since(*first) >= interval) {
            unit.starts.pop_front();
        }
        if unit.starts.len() >= burst as usize {
            unit.start_limit_hit = true;
            return false;
        }
        unit.starts.push_back(now);
        unit.start_limit_hit = false;
        true
    }
}
