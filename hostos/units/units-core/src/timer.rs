//! The runtime behaviour of timer units.

use std::time::Duration;

use units_api::{JobMode, TimerState};

use crate::config::general::Relation;
use crate::config::triggers::{TimerBase, TimerConfig};
use crate::deadlines::Timeout;
use crate::host::{Effect, Host};
use crate::ids::UnitId;
use crate::moment::{Moment, micros};
use crate::states::{ActiveState, JobKind, StartError};
use crate::unit::Detail;
use crate::units::Units;

/// The largest backward step of the clock that a persistent timer ignores. After such a step, the timer's last run may
/// seem to be in the future. Up to this limit, the timer keeps the recorded time, so that it does not repeat the run.
/// Beyond it, the recorded time is reset to the current time.
const SMALL_CORRECTION: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Timer {
    pub(crate) config: TimerConfig,
    /// The time at which the timer last elapsed, in microseconds since 1970. For a persistent timer that never elapsed,
    /// the time from which it counts.
    last: u64,
    has_elapsed: bool,
    last_moment: Moment,
    /// The time at which the timer next elapses, including its random delay, in microseconds since 1970.
    next: Option<u64>,
}

impl Timer {
    pub(crate) fn new(config: TimerConfig) -> Self {
        Self { config, last: 0, has_elapsed: false, last_moment: Moment::default(), next: None }
    }
}

impl<H: Host> Units<H> {
    fn timer(&self, id: UnitId) -> &Timer {
        match &self.unit(id).detail {
            Detail::Timer(timer) => timer,
            _ => unreachable!("only called for timers"),
        }
    }

    fn timer_mut(&mut self, id: UnitId) -> &mut Timer {
        match &mut self.unit_mut(id).detail {
            Detail::Timer(timer) => timer,
            _ => unreachable!("only called for timers"),
        }
    }

    pub(crate) fn timer_start(&mut self, id: UnitId) -> Result<(), StartError> {
        self.new_invocation(id);
        if self.timer(id).config.persistent {
            let name = self.unit(id).name.clone();
            match self.host.timer_stamp(&name) {
                // A timestamp in the future comes from a wrong clock, and would keep the timer idle until that time.
                Some(last) if last > self.host.wall_clock() => {
                    self.log_unit(id, 4, "Not using persistent file timestamp, as it is in the future.");
                    self.timer_mut(id).last = self.host.wall_clock();
                }
                Some(last) => {
                    let timer = self.timer_mut(id);
                    timer.last = last;
                    timer.has_elapsed = true;
                }
                // On the first start, record the current time as the last run. Otherwise the timer would fire at once.
                None => {
                    self.host.perform(Effect::StampTimer(&name));
                    self.timer_mut(id).last = self.host.wall_clock();
                }
            }
        }
        self.set_state(id, ActiveState::Active, "waiting");
        self.arm_timer(id, true);
        Ok(())
    }

    pub(crate) fn timer_stop(&mut self, id: UnitId) {
        self.deadlines.clear(Timeout::Timer(id));
        self.timer_mut(id).next = None;
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    /// Recalculates all timers after a change of the clock, the time zone or the unit files.
    pub fn rearm_timers(&mut self) {
        let all = (0..self.units.len()).filter_map(|index| u32::try_from(index).ok()).map(UnitId);
        let is_waiting = |id: &UnitId| match (&self.unit(*id).detail, self.unit(*id).sub) {
            (Detail::Timer(_), "waiting") => true,
            // A wrong clock may have made all of the timer's dates appear to be in the past.
            (Detail::Timer(timer), "elapsed") => !timer.has_elapsed && !timer.config.calendars.is_empty(),
            _ => false,
        };
        let waiting: Vec<_> = all.filter(is_waiting).collect();
        for id in waiting {
            self.arm_timer(id, false);
        }
    }

    /// Schedules the timer's next run. `first` means that the timer has just started. In that case, the timer fires
    /// once if a scheduled time has already passed.
    fn arm_timer(&mut self, id: UnitId, first: bool) {
        self.correct_last_run(id);
        let now = self.host.now();
        match self.next_elapse(id, now, first) {
            Some((at, wall)) => {
                let delay = self.random_below(self.timer(id).config.random_delay);
                self.timer_mut(id).next = Some(wall.saturating_add(micros(delay)));
                self.deadlines.set(Timeout::Timer(id), at.after(delay));
                if self.unit(id).sub != "waiting" {
                    self.set_state(id, ActiveState::Active, "waiting");
                }
            }
            None => {
                self.timer_mut(id).next = None;
                self.deadlines.clear(Timeout::Timer(id));
                if self.timer(id).config.remain_after_elapse {
                    self.set_state(id, ActiveState::Active, "elapsed");
                } else {
                    self.set_state(id, ActiveState::Inactive, "dead");
                }
            }
        }
    }

    /// Corrects the recorded time of a persistent timer's last run. If a wrong clock has left that time in the future,
    /// it is reset to the current time. The timer would otherwise stay idle until the recorded time.
    fn correct_last_run(&mut self, id: UnitId) {
        let wall = self.host.wall_clock();
        let timer = self.timer_mut(id);
        if timer.config.persistent && timer.last > wall.saturating_add(micros(SMALL_CORRECTION)) {
            timer.last = wall;
            self.host.perform(Effect::StampTimer(&self.units[id.index()].name));
        }
    }

    fn random_below(&mut self, span: Duration) -> Duration {
        if span.is_zero() {
            return span;
        }
        let seed = u64::from_str_radix(&self.host.random_id()[..12], 16).unwrap_or(0);
        Duration::from_micros(seed % micros(span).max(1))
    }

    /// Returns the time of the next run on both the monotonic and the wall clock. Both are needed because the two
    /// clocks are never read at the same instant, so converting later could turn 03:00 into 02:59:59.
    fn next_elapse(&self, id: UnitId, now: Moment, first: bool) -> Option<(Moment, u64)> {
        let wall = self.host.wall_clock();
        let timer = self.timer(id);
        let triggered = self.names.get(&timer.config.unit).map(|id| self.unit(*id));
        let unit = self.unit(id);
        let mut candidates: Vec<(Moment, u64)> = Vec::new();
        for (base, span) in &timer.config.spans {
            let from = match base {
                TimerBase::Active => Some(unit.times.active_enter),
                TimerBase::Boot => Some(Moment(0)),
                TimerBase::Startup => Some(self.started),
                // A refused start does not update the unit's timestamps, so the span then counts from when the timer
                // last fired.
                TimerBase::UnitActive => {
                    triggered.map(|unit| unit.times.inactive_exit.max(timer.last_moment))
                }
                TimerBase::UnitInactive => {
                    triggered.map(|unit| unit.times.inactive_enter.max(timer.last_moment))
                }
            };
            let Some(from) =
                from.or(Some(timer.last_moment)).filter(|at| at.0 > 0 || *base == TimerBase::Boot)
            else {
                continue;
            };
            let at = from.after(*span);
            let once = matches!(base, TimerBase::Active | TimerBase::Boot | TimerBase::Startup);
            // These triggers fire only once.
            if once && at <= now && !(first && timer.last_moment < at) {
                continue;
            }
            let at = at.max(now);
            candidates.push((at, wall.saturating_add(micros(at.since(now)))));
        }
        for calendar in &timer.config.calendars {
            // A persistent timer makes up for what it missed while the machine was off.
            let base = if timer.config.persistent && timer.last > 0 { timer.last } else { wall };
            let zone = self.host.time_zone();
            let next = |after| u64::try_from(calendar.next_in(i64::try_from(after).ok()?, &zone)?).ok();
            // When daylight saving ends, an hour of local time repeats. The timer must not fire twice for the same
            // local time.
            let after_last = Some(timer.last).filter(|last| (1..=wall).contains(last)).map_or(Some(0), next);
            if let Some(at) = next(base).zip(after_last).map(|(at, earliest)| at.max(earliest)) {
                candidates.push((now.after(Duration::from_micros(at.saturating_sub(wall))), at.max(wall)));
            }
        }
        candidates.into_iter().min()
    }

    pub(crate) fn timer_elapsed(&mut self, id: UnitId) {
        // During a shutdown nothing starts, so no run may be recorded.
        if self.unit(id).active != ActiveState::Active || self.shutdown.is_some() {
            return;
        }
        let persistent = self.timer(id).config.persistent;
        let now = (self.host.wall_clock(), self.host.now());
        let timer = self.timer_mut(id);
        (timer.last, timer.last_moment) = now;
        timer.has_elapsed = true;
        timer.next = None;
        if persistent {
            self.host.perform(Effect::StampTimer(&self.units[id.index()].name));
        }
        let triggered: Vec<_> = self.unit(id).related(Relation::Triggers).collect();
        self.set_state(id, ActiveState::Active, "running");
        for other in triggered {
            if let Err(error) = self.enqueue(other, JobKind::Start, JobMode::Replace) {
                self.log_unit(id, 4, &format!("could not start {}: {error}", self.unit(other).name.clone()));
            }
            // A unit that stays active will not report its end.
            if self.unit(other).active.is_active() {
                self.arm_timer(id, false);
            }
        }
    }

    /// Reports a unit's state change to the timer, path and socket units that trigger it, so that they can rearm.
    pub(crate) fn notify_triggers(&mut self, id: UnitId) {
        let triggers: Vec<_> = self.unit(id).related(Relation::TriggeredBy).collect();
        for trigger in triggers {
            match (&self.unit(trigger).detail, self.unit(trigger).active) {
                (Detail::Timer(_), ActiveState::Active) if self.is_last_run_starting(trigger, id) => {}
                (Detail::Timer(_), ActiveState::Active) => self.arm_timer(trigger, false),
                (Detail::Path(_), ActiveState::Active) => self.path_triggered_changed(trigger, id),
                (Detail::Socket(_), ActiveState::Active) => self.socket_triggered_changed(trigger, id),
                _ => {}
            }
        }
    }

    /// Returns whether the timer has triggered its unit for the last time and that unit is still activating. In that
    /// case the timer does not yet change to `elapsed`.
    fn is_last_run_starting(&self, timer: UnitId, triggered: UnitId) -> bool {
        self.unit(timer).sub == "running"
            && self.unit(triggered).active == ActiveState::Activating
            && self.next_elapse(timer, self.host.now(), false).is_none()
    }

    /// Notifies a unit's timers that its start was rejected, so that they stop waiting for the unit to finish.
    pub(crate) fn notify_timers(&mut self, id: UnitId) {
        let triggers: Vec<_> = self.unit(id).related(Relation::TriggeredBy).collect();
        for trigger in triggers {
            let unit = self.unit(trigger);
            if matches!(unit.detail, Detail::Timer(_)) && unit.sub == "running" {
                self.arm_timer(trigger, false);
            }
        }
    }

    /// Returns the active timers, the next to elapse first.
    pub fn timer_states(&self) -> Vec<TimerState> {
        let mut found = Vec::new();
        for unit in &self.units {
            let Detail::Timer(timer) = &unit.detail else { continue };
            if unit.active != ActiveState::Active {
                continue;
            }
            found.push(TimerState {
                unit: unit.name.to_string(),
                activates: timer.config.unit.to_string(),
                next: timer.next.unwrap_or(0),
                last: if timer.has_elapsed { timer.last } else { 0 },
            });
        }
        found.sort_by_key(|timer| (timer.next == 0, timer.next));
        found
    }
}
