//! Applies all state changes of units, and propagates each change to related units.

use units_api::{JobMode, ShutdownAction};

use crate::config::general::{Action, Relation};
use crate::host::Host;
use crate::ids::UnitId;
use crate::states::{ActiveState, JobKind};
use crate::unit::Detail;
use crate::units::Units;

/// How often a unit may trigger its `OnFailure=` or `OnSuccess=` units in one dispatch. Without a limit, a handler that
/// pulls in the failed unit could loop forever without starting a process.
const MAX_TRIGGERS_PER_DISPATCH: u32 = 16;

impl<H: Host> Units<H> {
    /// Changes the state of a unit and propagates the change.
    pub(crate) fn set_state(&mut self, id: UnitId, active: ActiveState, sub: &'static str) {
        let now = self.host.now();
        let wall = self.host.wall_clock();
        let unit = self.unit_mut(id);
        let old = unit.active;
        let old_sub = unit.sub;
        unit.active = active;
        unit.sub = sub;
        if old != active {
            let times = &mut unit.times;
            times.changed = wall;
            if old.is_down() && !active.is_down() {
                times.inactive_exit = now;
            } else if !old.is_down() && active.is_down() {
                times.inactive_enter = now;
                times.inactive_enter_wall = wall;
            }
            if !old.is_active() && active.is_active() {
                times.active_enter = now;
                times.active_enter_wall = wall;
            } else if old.is_active() && !active.is_active() {
                times.active_exit = now;
            }
        }
        if old != active || old_sub != sub {
            self.emit_state(id);
        }
        self.follow_up(id, old, active);
    }

    fn follow_up(&mut self, id: UnitId, old: ActiveState, new: ActiveState) {
        let (reload_failed, will_restart) = match &self.unit(id).detail {
            Detail::Service(service) => {
                (service.reload_result != crate::states::ServiceResult::Success, service.will_restart)
            }
            _ => (false, false),
        };
        let unexpected = self.advance_job(id, new, reload_failed);
        if unexpected && self.shutdown.is_none() {
            if old.is_down() && new.is_active_or_activating() {
                self.start_needed(id);
            } else if old.is_active_or_activating() && !new.is_active_or_activating() {
                self.stop_bound(id);
            }
        }
        if new != old && new == ActiveState::Failed && !will_restart {
            self.trigger(id, Relation::OnFailure);
            let action = self.unit(id).config.failure_action;
            self.take_action(id, action, "failure");
        }
        if new == ActiveState::Inactive && !old.is_down() && !will_restart {
            self.trigger(id, Relation::OnSuccess);
            let action = self.unit(id).config.success_action;
            self.take_action(id, action, "success");
        }
        if old == new && new.is_down() {
            self.notify_timers(id);
        }
        if old != new {
            self.notify_triggers(id);
            self.check_neighbours(id, new);
            self.wake_neighbours(id);
        }
    }

    /// Starts the dependencies of a unit that became active without a job.
    fn start_needed(&mut self, id: UnitId) {
        let unit = self.unit(id);
        let mut needed: Vec<_> =
            unit.related(Relation::Requires).chain(unit.related(Relation::BindsTo)).collect();
        needed
            .retain(|other| !unit.is_related(Relation::After, *other) && self.unit(*other).active.is_down());
        for other in needed {
            let _ = self.enqueue(other, JobKind::Start, JobMode::Replace);
        }
    }

    /// Stops the units that are bound to a unit that stopped on its own.
    fn stop_bound(&mut self, id: UnitId) {
        let bound: Vec<_> = self
            .unit(id)
            .related(Relation::BoundBy)
            .filter(|other| !self.unit(*other).active.is_down())
            .collect();
        for other in bound {
            let _ = self.enqueue(other, JobKind::Stop, JobMode::Replace);
        }
    }

    fn check_neighbours(&mut self, id: UnitId, new: ActiveState) {
        let unit = self.unit(id);
        if new.is_down() {
            let bound: Vec<_> = unit.related(Relation::BoundBy).collect();
            let no_longer_needed =
                [Relation::Requires, Relation::Wants, Relation::BindsTo, Relation::Requisite];
            let mut needed: Vec<_> =
                no_longer_needed.iter().flat_map(|relation| unit.related(*relation)).collect();
            needed.retain(|other| self.unit(*other).config.stop_when_unneeded);
            self.bound_queue.extend(bound);
            self.bound_queue.extend(needed);
        } else if new.is_active() {
            self.bound_queue.push_back(id);
        }
    }

    pub(crate) fn stop_if_unbound(&mut self, id: UnitId) {
        let unit = self.unit(id);
        if !unit.active.is_active() || unit.job.is_some() || self.shutdown.is_some() {
            return;
        }
        let down = |other: UnitId| self.unit(other).active.is_down() && self.unit(other).job.is_none();
        let unbound = unit.related(Relation::BindsTo).any(down);
        let needers = [
            Relation::RequiredBy,
            Relation::WantedBy,
            Relation::BoundBy,
            Relation::RequisiteOf,
            Relation::UpheldBy,
        ];
        let unneeded = unit.config.stop_when_unneeded
            && needers
                .iter()
                .flat_map(|relation| unit.related(*relation))
                .all(|other| self.unit(other).active.is_down() && self.unit(other).job.is_none());
        if unbound || unneeded {
            let mode = if unbound { JobMode::Replace } else { JobMode::Fail };
            let _ = self.enqueue(id, JobKind::Stop, mode);
        }
    }

    /// Starts a unit's `OnFailure=` or `OnSuccess=` units.
    pub(crate) fn trigger(&mut self, id: UnitId, relation: Relation) {
        if self.shutdown.is_some() {
            return;
        }
        let config = &self.unit(id).config;
        let isolate = match relation {
            Relation::OnSuccess => config.isolate_on_success,
            _ => config.isolate_on_failure,
        };
        let mode = if isolate { JobMode::Isolate } else { JobMode::Replace };
        let others: Vec<_> = self.unit(id).related(relation).collect();
        let count = self.triggered.entry(id).or_default();
        *count += u32::from(!others.is_empty());
        if *count > MAX_TRIGGERS_PER_DISPATCH {
            return self.log_unit(
                id,
                4,
                &format!("{relation:?}= dependencies form a loop, not triggering them again."),
            );
        }
        for other in others {
            let name = self.unit(other).name.to_string();
            self.log_unit(id, 6, &format!("Triggering {relation:?}= dependency {name}."));
            if let Err(error) = self.enqueue(other, JobKind::Start, mode) {
                self.log_unit(id, 4, &format!("could not start {name}: {error}"));
            }
        }
    }

    pub(crate) fn start_limit_was_hit(&mut self, id: UnitId) {
        let action = self.unit(id).config.start_limit_action;
        self.take_action(id, action, "start limit");
    }

    fn take_action(&mut self, id: UnitId, action: Action, why: &str) {
        let shutdown = match action {
            Action::None => return,
            Action::Reboot => ShutdownAction::Reboot,
            Action::Poweroff => ShutdownAction::Poweroff,
            Action::Exit => ShutdownAction::Exit,
        };
        let reason = format!("{why} of {}", self.unit(id).name);
        self.begin_shutdown(shutdown, &reason);
    }
}
