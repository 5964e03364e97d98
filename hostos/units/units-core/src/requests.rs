//! Handles client requests for jobs, signals and resets. The errors are those of the protocol.

use unit_file::{UnitName, glob};
use units_api::{ErrorKind, JobRequest, JobState, WireError};

use crate::config::general::Relation;
use crate::host::{Group, Host};
use crate::ids::{JobId, UnitId};
use crate::states::{ActiveState, JobKind, LoadState, ServiceResult, ServiceState};
use crate::transaction::refuse;
use crate::unit::Detail;
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Queues a job for each unit that needs one, and returns the jobs.
    pub fn request(
        &mut self,
        request: &JobRequest,
        kind: JobKind,
    ) -> Result<Vec<(JobId, JobState)>, WireError> {
        self.check_not_shutting_down(kind)?;
        let units = self.resolve(&request.units)?;
        let mut jobs = Vec::new();
        for unit in units {
            self.check_manual(unit, kind)?;
            if kind == JobKind::Stop
                && self.unit(unit).load == LoadState::NotFound
                && self.unit(unit).active.is_down()
            {
                let message = format!("Unit {} not loaded.", self.unit(unit).name);
                return Err(refuse(ErrorKind::NotFound, message));
            }
            // What cannot reload is restarted.
            let kind = match kind {
                JobKind::ReloadOrStart if !self.can_reload(unit) => JobKind::Restart,
                kind => kind,
            };
            if let Some(job) = self.enqueue(unit, kind, request.mode)? {
                let unit = self.unit(unit).name.to_string();
                let state = JobState {
                    job: job.number,
                    unit,
                    kind: kind.name().into(),
                    state: "waiting".into(),
                    result: String::new(),
                };
                jobs.push((job, state));
            }
        }
        Ok(jobs)
    }

    /// Resolves names to units. A glob matches loaded units.
    pub fn resolve(&mut self, names: &[String]) -> Result<Vec<UnitId>, WireError> {
        let mut found = Vec::new();
        for name in names {
            let ids = if glob::is_pattern(name) {
                self.matching(name)
            } else {
                vec![self.load(&parse_name(name)?)]
            };
            found.extend(ids.into_iter().filter(|id| !found.contains(id)).collect::<Vec<_>>());
        }
        Ok(found)
    }

    fn check_manual(&self, id: UnitId, kind: JobKind) -> Result<(), WireError> {
        let unit = self.unit(id);
        let refused = match kind {
            JobKind::Stop => unit.config.refuse_manual_stop,
            _ => unit.config.refuse_manual_start,
        };
        if !refused {
            return Ok(());
        }
        let message = format!(
            "Operation refused, unit {} may be requested by dependency only (it is configured to refuse manual start/stop).",
            unit.name
        );
        Err(refuse(ErrorKind::NotApplicable, message))
    }

    /// Sends a signal to processes of the named services. `whom` selects the processes: `main`, `control` or `all`.
    pub fn kill(&mut self, names: &[String], signal: i32, whom: &str) -> Result<(), WireError> {
        for id in self.resolve(names)? {
            let Detail::Service(service) = &self.unit(id).detail else { continue };
            let main = service.main_pid;
            let control = service.control_pid;
            let pids: Vec<i32> = match whom {
                "main" => main.into_iter().collect(),
                "control" => control.into_iter().collect(),
                _ => {
                    let group =
                        self.unit(id).cgroup.as_deref().map(|path| self.host.processes(Group::Cgroup(path)));
                    group
                        .filter(|pids| !pids.is_empty())
                        .unwrap_or_else(|| main.into_iter().chain(control).collect())
                }
            };
            if pids.is_empty() && whom != "all" {
                let message = format!("No {whom} process to kill for {}", self.unit(id).name);
                return Err(refuse(ErrorKind::NotApplicable, message));
            }
            for pid in pids {
                self.host.kill(pid, signal);
            }
        }
        Ok(())
    }

    /// Clears the failed state and start counter of the named units, or of all units if `names` is empty.
    pub fn reset_failed(&mut self, names: &[String]) -> Result<(), WireError> {
        let ids = if names.is_empty() { self.matching("*") } else { self.resolve(names)? };
        for id in ids {
            let unit = self.unit_mut(id);
            unit.starts.clear();
            unit.start_limit_hit = false;
            let failed = unit.active == ActiveState::Failed;
            if let Detail::Service(service) = &mut unit.detail {
                service.restarts = 0;
                service.result = ServiceResult::Success;
                if failed {
                    service.state = ServiceState::Dead;
                }
            }
            if failed {
                self.set_state(id, ActiveState::Inactive, "dead");
            }
        }
        Ok(())
    }

    /// Adds the relations of a newly enabled unit. If enabling created an alias for a name that was previously not
    /// found, reloads all units too.
    pub fn enabled(&mut self, name: &UnitName) {
        if !self.new_aliases().is_empty() {
            self.daemon_reload();
        }
        let id = self.load(name);
        let install = self.unit(id).install.clone();
        for (targets, relation) in
            [(install.wanted_by, Relation::Wants), (install.required_by, Relation::Requires)]
        {
            for target in targets.iter().filter_map(|target| target.parse().ok()) {
                let target = self.load(&target);
                self.add_relation(target, relation, name);
                self.order_targets(target);
            }
        }
        self.reload_one(name);
    }

    /// Handles the removal of a unit's file. The unit is unloaded once nothing needs it.
    pub fn file_removed(&mut self, name: &UnitName) {
        if !name.is_template()
            && let Some(id) = self.names.get(name).copied()
        {
            self.reload_one(name);
            self.removed.push(id);
        }
    }

    /// Queues for unloading every unit that has no file and no relation to another unit. Without this clean-up, clients
    /// could exhaust the memory of PID 1 by querying names that do not exist.
    pub fn forget_missing_units(&mut self) {
        let unknown = self.names.values().copied().filter(|id| {
            let unit = self.unit(*id);
            unit.load == LoadState::NotFound && unit.relations.is_empty() && !self.removed.contains(id)
        });
        let unknown: Vec<_> = unknown.collect();
        self.removed.extend(unknown);
    }
}

/// Parses a unit name from a client. The suffix defaults to `.service`.
pub fn parse_name(text: &str) -> Result<UnitName, WireError> {
    UnitName::from_operator(text)
        .map_err(|error| WireError { kind: ErrorKind::BadName, message: error.to_string() })
}
