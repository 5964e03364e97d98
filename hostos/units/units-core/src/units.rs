//! The state of all units and jobs, and the two calls that drive it: `dispatch` and `run_timeouts`.

use std::collections::{BTreeMap, VecDeque};

use unit_file::{Specifiers, UnitName};
use units_api::ShutdownAction;

use crate::deadlines::{Deadlines, Timeout};
use crate::event::Event;
use crate::host::{Effect, Host};
use crate::ids::{JobId, UnitId};
use crate::jobs::Job;
use crate::moment::Moment;
use crate::options::Options;
use crate::shutdown::Shutdown;
use crate::states::LoadState;
use crate::unit::Unit;

/// All units and jobs of one supervisor. Call [`Units::dispatch`] after any method that changes them.
pub struct Units<H> {
    /// The machine that the units run on.
    pub host: H,
    pub(crate) options: Options,
    pub(crate) specifiers: Specifiers,
    pub(crate) units: Vec<Unit>,
    pub(crate) names: BTreeMap<UnitName, UnitId>,
    pub(crate) load_queue: VecDeque<UnitId>,
    /// The units whose file was removed or never found, and which are waiting to be unloaded.
    pub(crate) removed: Vec<UnitId>,
    /// The services that sockets with `Accept=yes` have started, oldest first.
    pub(crate) connection_instances: Vec<UnitId>,
    /// The IDs of unloaded units, available for reuse.
    pub(crate) free: Vec<UnitId>,
    pub(crate) jobs: BTreeMap<JobId, Job>,
    pub(crate) last_job: u32,
    pub(crate) run_queue: VecDeque<JobId>,
    /// Jobs were queued since the last [`Event::Idle`].
    pub(crate) busy: bool,
    pub(crate) idle_waiting: Vec<UnitId>,
    pub(crate) bound_queue: VecDeque<UnitId>,
    /// How often each unit triggered `OnFailure=` or `OnSuccess=` since the last dispatch ended.
    pub(crate) triggered: BTreeMap<UnitId, u32>,
    pub(crate) pids: BTreeMap<i32, UnitId>,
    pub(crate) deadlines: Deadlines,
    pub(crate) shutdown: Option<Shutdown>,
    pub(crate) finished: Option<ShutdownAction>,
    pub(crate) started: Moment,
}

impl<H: Host> Units<H> {
    /// Loads the units that always exist; starts nothing.
    pub fn new(host: H, options: Options, specifiers: Specifiers) -> Self {
        let mut this = Self {
            started: host.now(),
            host,
            options,
            specifiers,
            units: Vec::new(),
            names: BTreeMap::new(),
            load_queue: VecDeque::new(),
            removed: Vec::new(),
            connection_instances: Vec::new(),
            free: Vec::new(),
            jobs: BTreeMap::new(),
            last_job: 0,
            run_queue: VecDeque::new(),
            busy: false,
            idle_waiting: Vec::new(),
            bound_queue: VecDeque::new(),
            triggered: BTreeMap::new(),
            pids: BTreeMap::new(),
            deadlines: Deadlines::default(),
            shutdown: None,
            finished: None,
        };
        for name in ["-.slice", "system.slice", "init.scope", "-.mount"] {
            this.load(&name.parse().expect("a valid name"));
        }
        this
    }

    /// Runs every job that can run, and whatever follows from that.
    pub fn dispatch(&mut self) {
        loop {
            self.run_jobs();
            let Some(id) = self.bound_queue.pop_front() else { break };
            self.stop_if_unbound(id);
        }
        self.triggered.clear();
        self.forget_connection_instances();
        if !self.removed.is_empty() {
            self.collect_garbage();
        }
        self.check_shutdown();
    }

    /// Returns the time at which [`Units::run_timeouts`] must next be called.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first()
    }

    /// Acts on every deadline that has passed.
    pub fn run_timeouts(&mut self) {
        while let Some(timeout) = self.deadlines.take_due(self.host.now()) {
            self.timed_out(timeout);
        }
    }

    /// Returns the final action, such as a reboot, once a shutdown is complete.
    pub fn finished(&self) -> Option<ShutdownAction> {
        self.finished
    }

    fn timed_out(&mut self, timeout: Timeout) {
        match timeout {
            Timeout::Service(id) => self.service_timed_out(id),
            Timeout::Watchdog(id) => self.watchdog_expired(id),
            Timeout::Timer(id) => self.timer_elapsed(id),
            Timeout::Work(id) => self.work_timed_out(id),
            Timeout::Job(job) => self.job_timed_out(job),
            Timeout::PidFile(id) => self.pid_file_due(id),
            Timeout::Shutdown => self.shutdown_deadline_passed(),
        }
    }

    /// Returns the name of a unit.
    pub fn name(&self, id: UnitId) -> &UnitName {
        &self.unit(id).name
    }

    /// Ids of all loaded units whose name matches.
    pub fn matching(&self, pattern: &str) -> Vec<UnitId> {
        let mut ids: Vec<_> = self
            .names
            .iter()
            .filter(|(name, id)| {
                let unit = self.unit(**id);
                unit.load != LoadState::Stub
                    && unit.name == **name
                    && unit_file::glob::matches(pattern, name.as_str())
            })
            .map(|(_, id)| *id)
            .collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn unit(&self, id: UnitId) -> &Unit {
        &self.units[id.index()]
    }

    pub(crate) fn unit_mut(&mut self, id: UnitId) -> &mut Unit {
        &mut self.units[id.index()]
    }

    pub(crate) fn new_invocation(&mut self, id: UnitId) {
        self.unit_mut(id).invocation = self.host.random_id();
    }

    pub(crate) fn emit_state(&mut self, id: UnitId) {
        let state = self.describe(id);
        self.host.perform(Effect::Emit(&Event::UnitChanged(Box::new(state))));
    }

    pub(crate) fn log_unit(&mut self, id: UnitId, priority: u8, message: &str) {
        self.host.perform(Effect::Log { priority, unit: self.units[id.index()].name.as_str(), message });
    }

    /// Writes a message to the journal without attributing it to a unit.
    pub(crate) fn log(&mut self, priority: u8, message: &str) {
        self.host.perform(Effect::Log { priority, unit: "", message });
    }
}
