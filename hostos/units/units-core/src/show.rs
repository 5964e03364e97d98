//! Reports the properties of a unit under the names that systemd uses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use unit_file::UnitKind;
use units_api::UnitState;

use unit_file::Zone;

use crate::config::general::Relation;
use crate::config::service::Step;
use crate::exit::Exit;
use crate::host::Host;
use crate::ids::UnitId;
use crate::service::Service;
use crate::states::{ActiveState, LoadState};
use crate::unit::Detail;
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Returns a unit's state for `systemctl status` and for subscribers.
    pub fn describe(&self, id: UnitId) -> UnitState {
        let unit = self.unit(id);
        let (main_pid, exit, restarts) = match &unit.detail {
            Detail::Service(service) => (service.main_pid.unwrap_or(0), service.main_exit, service.restarts),
            _ => (0, None, 0),
        };
        let job = unit.job.and_then(|job| self.jobs.get(&job)).map_or("", |job| job.kind.name());
        UnitState {
            name: unit.name.to_string(),
            description: unit.description().to_owned(),
            load: unit.load.name().to_owned(),
            active: unit.active.name().to_owned(),
            sub: unit.sub.to_owned(),
            job: job.to_owned(),
            result: unit.result().to_owned(),
            main_pid,
            exit_status: exit.map_or(0, Exit::status),
            exit_code: exit.map_or("", Exit::name).to_owned(),
            restarts,
            fragment: unit.fragment.as_ref().map(|path| path.display().to_string()).unwrap_or_default(),
            file_state: unit.file_state.clone(),
            changed: unit.times.changed,
            invocation: unit.invocation.clone(),
            warnings: unit.warnings.clone(),
        }
    }

    /// Returns the system-wide properties for `systemctl show`.
    pub fn system_properties(&self) -> BTreeMap<String, String> {
        let mut properties = BTreeMap::new();
        let failed = self.units.iter().filter(|unit| unit.active == ActiveState::Failed).count();
        let state = if self.shutdown.is_some() {
            "stopping"
        } else if !self.jobs.is_empty() && self.busy {
            "starting"
        } else if failed > 0 {
            "degraded"
        } else {
            "running"
        };
        properties.insert("SystemState".to_owned(), state.to_owned());
        properties.insert("NJobs".to_owned(), self.jobs.len().to_string());
        properties.insert("NFailedUnits".to_owned(), failed.to_string());
        properties.insert("NNames".to_owned(), self.units.len().to_string());
        properties
    }

    /// Returns the file of a unit, if it has one, and its drop-ins.
    pub fn files(&self, id: UnitId) -> (Option<&PathBuf>, &[PathBuf]) {
        (self.unit(id).fragment.as_ref(), &self.unit(id).drop_ins)
    }

    /// Returns a unit's properties for `systemctl show`.
    pub fn properties(&self, id: UnitId) -> BTreeMap<String, String> {
        let unit = self.unit(id);
        let state = self.describe(id);
        let mut all = BTreeMap::new();
        let mut put = |key: &str, value: String| drop(all.insert(key.to_owned(), value));
        put("Id", state.name.clone());
        let aliases = self.names.iter().filter(|(_, known)| **known == id).map(|(name, _)| name.to_string());
        put("Names", aliases.collect::<Vec<_>>().join(" "));
        put("Description", state.description);
        put("LoadState", state.load);
        put("ActiveState", state.active);
        put("SubState", state.sub);
        if !matches!(unit.kind(), UnitKind::Target | UnitKind::Slice | UnitKind::Device) {
            put("Result", state.result);
        }
        put("FragmentPath", state.fragment);
        put(
            "DropInPaths",
            unit.drop_ins.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" "),
        );
        put("UnitFileState", state.file_state);
        put("InvocationID", state.invocation);
        put("Documentation", unit.config.documentation.join(" "));
        put("LoadError", unit.load_error.clone());
        put("Job", unit.job.map_or_else(String::new, |job| job.number.to_string()));
        put("ConditionResult", yes_no(unit.condition_result.unwrap_or(false)));
        put("CanStart", yes_no(unit.load == LoadState::Loaded && !unit.config.refuse_manual_start));
        put("CanStop", yes_no(!unit.config.refuse_manual_stop));
        put("CanReload", yes_no(self.can_reload(id)));
        put("DefaultDependencies", yes_no(unit.config.default_dependencies));
        put("StartLimitBurst", unit.config.start_limit_burst.to_string());
        put("StartLimitIntervalUSec", span(unit.config.start_limit_interval));
        let zone = self.host.time_zone();
        put("ActiveEnterTimestamp", timestamp_in(unit.times.active_enter_wall, &zone));
        put("ActiveEnterTimestampMonotonic", unit.times.active_enter.0.to_string());
        put("ActiveExitTimestampMonotonic", unit.times.active_exit.0.to_string());
        put("InactiveEnterTimestamp", timestamp_in(unit.times.inactive_enter_wall, &zone));
        put("InactiveEnterTimestampMonotonic", unit.times.inactive_enter.0.to_string());
        put("InactiveExitTimestampMonotonic", unit.times.inactive_exit.0.to_string());
        put("StateChangeTimestamp", timestamp_in(unit.times.changed, &zone));
        for relation in Relation::ALL {
            let others: Vec<_> =
                unit.related(relation).map(|other| self.unit(other).name.to_string()).collect();
            if !others.is_empty() {
                put(&relation.name(), others.join(" "));
            }
        }
        if let Some(path) = &unit.cgroup {
            let read = |file| {
                self.host
                    .read(&path.join(file))
                    .map_or_else(|_| "[not set]".into(), |text| text.trim().to_owned())
            };
            let root =
                self.options.cgroup_root.as_ref().map(|root| root.display().to_string()).unwrap_or_default();
            put("ControlGroup", path.display().to_string().replacen(&root, "", 1));
            put("TasksCurrent", read("pids.current"));
            put("MemoryCurrent", read("memory.current"));
        }
        if let Detail::Service(service) = &unit.detail {
            service_properties(service, &zone, &mut put);
        }
        if let Detail::Timer(timer) = &unit.detail {
            put("Unit", timer.config.unit.to_string());
        }
        all
    }
}

fn service_properties(service: &Service, zone: &Zone, mut put: impl FnMut(&str, String)) {
    let config = &service.config;
    put("Type", config.kind.name().to_owned());
    put("Restart", config.restart.name().to_owned());
    put("RestartUSec", span(config.restart_after));
    put("TimeoutStartUSec", config.timeout_start.map_or_else(|| "infinity".into(), span));
    put("TimeoutStopUSec", config.timeout_stop.map_or_else(|| "infinity".into(), span));
    put("RemainAfterExit", yes_no(config.remain_after_exit));
    put("OOMPolicy", config.oom_policy.name().to_owned());
    put("KillMode", config.kill.mode.name().to_owned());
    put("KillSignal", config.kill.signal.to_string());
    put("PIDFile", config.pid_file.clone().unwrap_or_default());
    put("MainPID", service.main_pid.unwrap_or(0).to_string());
    put("ControlPID", service.control_pid.unwrap_or(0).to_string());
    put("NRestarts", service.restarts.to_string());
    put("StatusText", service.status_text.clone());
    put("ReloadResult", service.reload_result.name().to_owned());
    put("User", config.exec.user.clone().unwrap_or_default());
    put("Slice", config.resources.slice.clone().unwrap_or_else(|| "system.slice".into()));
    let environment = config.exec.environment.iter().map(|(name, value)| format!("{name}={value}"));
    put("Environment", environment.collect::<Vec<_>>().join(" "));
    // As CLD_EXITED, CLD_KILLED, CLD_DUMPED.
    let code = service.main_exit.map_or(0, |exit| match exit {
        Exit::Code(_) => 1,
        Exit::Signal(_) => 2,
        Exit::Dumped(_) => 3,
    });
    put("ExecMainCode", code.to_string());
    put("ExecMainStatus", service.main_exit.map_or(0, Exit::status).to_string());
    if let Some(execution) = service.main_execution {
        put("ExecMainPID", execution.pid.to_string());
        put("ExecMainStartTimestamp", timestamp_in(execution.started, zone));
        put("ExecMainExitTimestamp", timestamp_in(execution.ended, zone));
    }
    for step in Step::ALL {
        let commands = config.commands(step);
        if !commands.is_empty() {
            put(
                step.key(),
                commands.iter().map(|command| command.argv.join(" ")).collect::<Vec<_>>().join(" ; "),
            );
        }
    }
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

fn span(span: Duration) -> String {
    if span == Duration::MAX {
        return "infinity".into();
    }
    unit_file::format_span(span, Duration::from_micros(1))
}

/// Formats a time as `Sat 2026-11-21 23:18:30 UTC`. Zero means never, and gives an empty string.
pub fn timestamp(micros: u64) -> String {
    timestamp_in(micros, &Zone::UTC)
}

/// Formats a time in `zone`, as in `Sun 2026-11-22 08:18:30 JST`. Zero means never, and gives an empty string.
pub fn timestamp_in(micros: u64, zone: &Zone) -> String {
    if micros == 0 { String::new() } else { zone.format("%a %Y-%m-%d %H:%M:%S %Z", micros) }
}
