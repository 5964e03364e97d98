//! The job queue: decides which jobs may run, runs them, and handles their results.

use units_api::{ErrorKind, JobMode, JobState, WireError};

use crate::config::general::Relation;
use crate::event::Event;
use crate::host::{Effect, Host};
use crate::ids::{JobId, UnitId};
use crate::states::{ActiveState, JobKind, JobResult, ServiceState, StartError};
use crate::transaction::{Transaction, merge_kinds};
use crate::unit::Detail;
use crate::units::Units;

#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) unit: UnitId,
    pub(crate) kind: JobKind,
    pub(crate) running: bool,
}

impl<H: Host> Units<H> {
    /// Queues the jobs that a request needs, and returns the job of the requested unit.
    pub fn enqueue(&mut self, id: UnitId, kind: JobKind, mode: JobMode) -> Result<Option<JobId>, WireError> {
        // During a shutdown, a timer or socket must not start its service again.
        if self.unit(id).name.as_str() != "shutdown.target" {
            self.check_not_shutting_down(kind)?;
        }
        if kind == JobKind::Reload && !self.can_reload(id) {
            let message = format!("Job type reload is not applicable for unit {}.", self.unit(id).name);
            return Err(WireError { kind: ErrorKind::NotApplicable, message });
        }
        let plan = Transaction::plan(&self.units, id, kind, mode)?;
        let jobs = plan.jobs();
        let notes = plan.notes;
        if mode == JobMode::Fail {
            self.check_contradictions(&jobs)?;
        }
        for note in notes {
            self.log_unit(id, 4, &note);
        }
        for (unit, kind) in &jobs {
            self.install(*unit, *kind);
        }
        Ok(self.unit(id).job)
    }

    fn check_contradictions(&self, jobs: &[(UnitId, JobKind)]) -> Result<(), WireError> {
        for (id, kind) in jobs {
            let queued = self.unit(*id).job.and_then(|job| self.jobs.get(&job));
            if queued.is_some_and(|job| merge_kinds(job.kind, *kind).is_none()) {
                let message = format!(
                    "Transaction for {} is destructive: it has a job queued that contradicts.",
                    self.unit(*id).name
                );
                return Err(WireError { kind: ErrorKind::Conflict, message });
            }
        }
        Ok(())
    }

    pub(crate) fn can_reload(&self, id: UnitId) -> bool {
        match &self.unit(id).detail {
            Detail::Service(service) => service.can_reload(),
            _ => false,
        }
    }

    fn install(&mut self, id: UnitId, kind: JobKind) -> JobId {
        if let Some(old) = self.unit(id).job {
            let (old_kind, running) =
                self.jobs.get(&old).map_or((kind, false), |job| (job.kind, job.running));
            match merge_kinds(old_kind, kind) {
                // A running start that is requested again just goes on.
                Some(merged) if !running || merged == old_kind => {
                    if let Some(job) = self.jobs.get_mut(&old) {
                        job.kind = merged;
                    }
                    self.run_queue.push_back(old);
                    return old;
                }
                _ => self.finish_job(old, JobResult::Canceled, false),
            }
        }
        self.last_job += 1;
        let job = JobId { number: self.last_job };
        self.jobs.insert(job, Job { unit: id, kind, running: false });
        self.unit_mut(id).job = Some(job);
        self.run_queue.push_back(job);
        self.busy = true;
        if let Some(limit) = self.unit(id).config.job_timeout {
            self.deadlines.set(job.into(), self.host.now().after(limit));
        }
        job
    }

    pub(crate) fn run_jobs(&mut self) {
        while let Some(id) = self.run_queue.pop_front() {
            let Some(job) = self.jobs.get(&id).cloned() else { continue };
            if !job.running && self.is_runnable(&job) {
                self.run_job(id, &job);
            }
        }
        if self.busy && self.jobs.is_empty() {
            self.busy = false;
            self.start_idle_services();
            self.host.perform(Effect::Emit(&Event::Idle));
        }
    }

    /// Returns whether all jobs that are ordered before this job have finished.
    fn is_runnable(&self, job: &Job) -> bool {
        let unit = self.unit(job.unit);
        let kind_of =
            |other: UnitId| self.unit(other).job.and_then(|job| self.jobs.get(&job)).map(|job| job.kind);
        let stops = |kind: JobKind| matches!(kind, JobKind::Stop | JobKind::Restart);
        // Stop jobs run before start jobs, and units stop in the reverse of their start order.
        let waits_for_earlier = |other| kind_of(other).is_some_and(|_| !stops(job.kind));
        // An automatic restart also starts the units that the service wants. If a wanted unit is still stopping, its
        // stop job is replaced by a start job, but the restart must still wait until that unit has stopped.
        let restarts =
            matches!(&unit.detail, Detail::Service(service) if service.state == ServiceState::AutoRestart);
        let is_stopping = |other| restarts && self.unit(other).active == ActiveState::Deactivating;
        let waits_for_later = |other| kind_of(other).is_some_and(|kind| stops(kind) || is_stopping(other));
        !unit.related(Relation::After).any(waits_for_earlier)
            && !unit.related(Relation::Before).any(waits_for_later)
    }

    fn run_job(&mut self, id: JobId, job: &Job) {
        if let Some(job) = self.jobs.get_mut(&id) {
            job.running = true;
        }
        if let Some(limit) = self.unit(job.unit).config.job_running_timeout {
            let at = self.host.now().after(limit);
            if self.deadlines.get(id.into()).is_none_or(|known| known > at) {
                self.deadlines.set(id.into(), at);
            }
        }
        let outcome = match job.kind {
            JobKind::Start => self.start_unit(job.unit),
            JobKind::VerifyActive => match self.unit(job.unit).active {
                active if active.is_active() => Err(StartError::Already),
                ActiveState::Activating => Err(StartError::Wait),
                _ => Err(StartError::Ends(JobResult::Skipped)),
            },
            JobKind::Stop | JobKind::Restart | JobKind::TryRestart => self.stop_unit(job.unit),
            JobKind::Reload | JobKind::ReloadOrStart => self.reload_unit(job.unit),
        };
        // The call above may already have finished the job.
        if !self.jobs.contains_key(&id) {
            return;
        }
        match outcome {
            Ok(()) => {}
            Err(StartError::Already) => self.finish_job(id, JobResult::Done, true),
            Err(StartError::Wait) => {
                if let Some(job) = self.jobs.get_mut(&id) {
                    job.running = false;
                }
            }
            Err(StartError::Ends(result)) => self.finish_job(id, result, true),
        }
    }

    pub(crate) fn finish_job(&mut self, id: JobId, result: JobResult, recurse: bool) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let unit = job.unit;
        let kind = job.kind;
        if result == JobResult::Done && matches!(kind, JobKind::Restart | JobKind::TryRestart) {
            // The unit has stopped, so the restart continues as a start job.
            job.kind = JobKind::Start;
            job.running = false;
            self.run_queue.push_back(id);
            self.wake_neighbours(unit);
            return;
        }
        self.jobs.remove(&id);
        self.deadlines.clear(id.into());
        self.unit_mut(unit).job = None;
        self.report_job(id, unit, kind, result);
        if result != JobResult::Done && recurse {
            self.fail_dependents(unit, kind);
        }
        if matches!(result, JobResult::Timeout | JobResult::Dependency) && kind == JobKind::Start {
            self.trigger(unit, Relation::OnFailure);
        }
        if kind != JobKind::Stop {
            // `BindsTo=` is not enforced while either unit has a job, and a job can end without a change of state.
            self.bound_queue.extend(self.units[unit.index()].related(Relation::BoundBy).chain([unit]));
        }
        self.wake_neighbours(unit);
    }

    fn report_job(&mut self, id: JobId, unit: UnitId, kind: JobKind, result: JobResult) {
        let name = self.unit(unit).name.to_string();
        let description = self.unit(unit).description().to_owned();
        let message = match (kind, result) {
            (JobKind::Start, JobResult::Done) if self.unit(unit).condition_result == Some(false) => None,
            (JobKind::Start, JobResult::Done) => Some((6, format!("Started {description}."))),
            (JobKind::Start, JobResult::Failed) => Some((3, format!("Failed to start {description}."))),
            (JobKind::Start, JobResult::Dependency) => {
                Some((4, format!("Dependency failed for {description}.")))
            }
            (JobKind::Start, JobResult::Timeout) => Some((3, format!("Timed out starting {description}."))),
            (JobKind::Start, JobResult::Assert) => {
                Some((4, format!("Starting {description} not possible, as asserts failed.")))
            }
            (JobKind::Stop, JobResult::Done) => Some((6, format!("Stopped {description}."))),
            (JobKind::Reload, JobResult::Failed) => Some((3, format!("Reload failed for {description}."))),
            (JobKind::Reload, JobResult::Done) => Some((6, format!("Reloaded {description}."))),
            _ => None,
        };
        if let Some((level, message)) = message {
            self.log_unit(unit, level, &message);
        }
        self.host.perform(Effect::ReportJob(
            id,
            &JobState {
                job: id.number,
                unit: name.clone(),
                kind: kind.name().into(),
                state: String::new(),
                result: result.name().into(),
            },
        ));
        self.host.perform(Effect::Emit(&Event::JobEnded {
            unit: name,
            kind: kind.name(),
            result: result.name(),
        }));
    }

    /// Fails the jobs of the units that depend on `unit`.
    fn fail_dependents(&mut self, unit: UnitId, kind: JobKind) {
        let relations: &[Relation] = match kind {
            JobKind::Start | JobKind::VerifyActive => {
                &[Relation::RequiredBy, Relation::RequisiteOf, Relation::BoundBy]
            }
            JobKind::Stop => &[Relation::ConflictedBy],
            _ => return,
        };
        let others: Vec<_> =
            relations.iter().flat_map(|relation| self.unit(unit).related(*relation)).collect();
        for other in others {
            let job = self.unit(other).job;
            let starts = |job| {
                self.jobs
                    .get(&job)
                    .is_some_and(|job| matches!(job.kind, JobKind::Start | JobKind::VerifyActive))
            };
            if let Some(job) = job.filter(|job| starts(*job)) {
                self.finish_job(job, JobResult::Dependency, true);
            }
        }
    }

    /// Rechecks the jobs that may have been waiting for this unit.
    pub(crate) fn wake_neighbours(&mut self, id: UnitId) {
        let unit = self.unit(id);
        let neighbours = unit.related(Relation::After).chain(unit.related(Relation::Before)).chain([id]);
        let jobs: Vec<_> = neighbours.filter_map(|other| self.unit(other).job).collect();
        self.run_queue.extend(jobs);
    }

    pub(crate) fn job_timed_out(&mut self, id: JobId) {
        self.finish_job(id, JobResult::Timeout, true);
    }

    /// Updates a unit's job after a state change. Returns true if no job requested the change.
    pub(crate) fn advance_job(&mut self, id: UnitId, new: ActiveState, reload_failed: bool) -> bool {
        let Some((job_id, job)) = self.unit(id).job.and_then(|job| Some((job, self.jobs.get(&job)?.clone())))
        else {
            return true;
        };
        match job.kind {
            JobKind::Start | JobKind::VerifyActive => {
                if new.is_active() {
                    self.finish_job(job_id, JobResult::Done, true);
                } else if job.running && new != ActiveState::Activating {
                    if new.is_down() {
                        let result =
                            if new == ActiveState::Failed { JobResult::Failed } else { JobResult::Done };
                        self.finish_job(job_id, result, true);
                    }
                    return true;
                }
            }
            JobKind::Reload | JobKind::ReloadOrStart => {
                if job.running && new == ActiveState::Active {
                    let result = if reload_failed { JobResult::Failed } else { JobResult::Done };
                    self.finish_job(job_id, result, true);
                } else if job.running && !matches!(new, ActiveState::Activating | ActiveState::Reloading) {
                    if new.is_down() {
                        let result =
                            if new == ActiveState::Failed { JobResult::Failed } else { JobResult::Done };
                        self.finish_job(job_id, result, true);
                    }
                    return true;
                }
            }
            JobKind::Stop | JobKind::Restart | JobKind::TryRestart => {
                if new.is_down() {
                    self.finish_job(job_id, JobResult::Done, true);
                } else if job.running && new != ActiveState::Deactivating {
                    self.finish_job(job_id, JobResult::Failed, true);
                    return true;
                }
            }
        }
        false
    }

    /// States of all queued jobs.
    pub fn job_states(&self) -> Vec<JobState> {
        let state = |(id, job): (&JobId, &Job)| JobState {
            job: id.number,
            unit: self.unit(job.unit).name.to_string(),
            kind: job.kind.name().into(),
            state: if job.running { "running" } else { "waiting" }.into(),
            result: String::new(),
        };
        self.jobs.iter().map(state).collect()
    }

    /// Returns whether a stop job is queued for the unit.
    pub(crate) fn stop_is_queued(&self, id: UnitId) -> bool {
        let job = self.unit(id).job.and_then(|job| self.jobs.get(&job));
        job.is_some_and(|job| job.kind == JobKind::Stop)
    }
}
