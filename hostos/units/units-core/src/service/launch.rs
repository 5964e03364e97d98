//! Runs a service's commands through the host, and creates and removes the resources that they need.

use std::path::Path;

use unit_file::{ExecCommand, UnitName};

use crate::config::conditions::ConditionKind;
use crate::config::resources::{Setting, slices_above};
use crate::config::service::{NotifyAccess, ServiceConfig, ServiceType, Step};
use crate::exit::Exit;
use crate::host::{Effect, Host, Program};
use crate::ids::UnitId;
use crate::options::Options;
use crate::service::{Execution, Service};
use crate::states::{LoadState, ServiceState};
use crate::unit::{Detail, Unit};
use crate::units::Units;

/// One command of a service, to be run now.
pub struct Launch<'a> {
    /// The ID of the service.
    pub id: UnitId,
    /// The name of the service.
    pub name: &'a UnitName,
    /// The settings of the service.
    pub config: &'a ServiceConfig,
    /// The `Exec…=` key that the command is from.
    pub step: Step,
    /// The command, its variables not yet expanded.
    pub command: &'a ExecCommand,
    /// The cgroup in which to run the process.
    pub cgroup: Option<&'a Path>,
    /// The socket units whose descriptors are passed to an `ExecStart=` command, each with its name for
    /// `LISTEN_FDNAMES`.
    pub sockets: Vec<(UnitId, String)>,
    unit: &'a Unit,
    service: &'a Service,
    options: &'a Options,
}

impl Launch<'_> {
    /// Returns whether the host is to call [`Units::service_executed`] once `execve` has succeeded.
    pub fn reports_exec(&self) -> bool {
        self.step == Step::Start && self.config.kind == ServiceType::Exec
    }

    /// Returns the environment variables that describe the state of the service.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let service = self.service;
        let step = self.step;
        let mut variables = Vec::new();
        let mut set = |name, value| variables.push((name, value));
        set("INVOCATION_ID", self.unit.invocation.clone());
        if service.config.notify_access != NotifyAccess::None {
            set("NOTIFY_SOCKET", self.options.notify_socket.display().to_string());
        }
        if step == Step::Start
            && let Some(watchdog) = service.config.watchdog
        {
            set("WATCHDOG_USEC", watchdog.as_micros().to_string());
        }
        if step != Step::Start
            && let Some(pid) = service.main_pid
        {
            set("MAINPID", pid.to_string());
        }
        if matches!(step, Step::Stop | Step::StopPost) {
            set("SERVICE_RESULT", service.result.name().to_owned());
            if let Some(exit) = service.main_exit {
                set("EXIT_CODE", exit.name().to_owned());
                let status = match exit {
                    Exit::Code(code) => code.to_string(),
                    other => unit_file::signal_name(other.status()),
                };
                set("EXIT_STATUS", status);
            }
        }
        variables
    }
}

impl<H: Host> Units<H> {
    /// Starts the `ExecStart=` command at `index` as the main process. Returns false if no process was started.
    pub(crate) fn run_main(&mut self, id: UnitId, index: usize) -> bool {
        let Some(pid) = self.launch(id, Step::Start, index) else { return false };
        let started = self.host.wall_clock();
        let service = self.service_mut(id);
        service.main_pid = Some(pid);
        service.main_known = true;
        service.main_command = Some(index);
        service.main_execution = Some(Execution { pid, exit: None, started, ended: 0 });
        true
    }

    /// Starts the step's command at `index` as the control process. Returns false if no process was started.
    pub(crate) fn run_control(&mut self, id: UnitId, step: Step, index: usize) -> bool {
        let Some(pid) = self.launch(id, step, index) else { return false };
        let service = self.service_mut(id);
        service.control_pid = Some(pid);
        service.control_command = Some((step, index));
        true
    }

    fn launch(&mut self, id: UnitId, step: Step, index: usize) -> Option<i32> {
        let unit = &self.units[id.index()];
        let Detail::Service(service) = &unit.detail else { return None };
        let launch = Launch {
            id,
            name: &unit.name,
            config: &service.config,
            step,
            command: &service.config.commands(step)[index],
            cgroup: unit.cgroup.as_deref(),
            sockets: self.sockets_of(id),
            unit,
            service,
            options: &self.options,
        };
        match self.host.spawn(Program::Command(&launch)) {
            Ok(pid) => {
                self.pids.insert(pid, id);
                Some(pid)
            }
            Err(message) => {
                self.log_unit(id, 3, &format!("Failed to run '{}' task: {message}", step.key()));
                None
            }
        }
    }

    /// Creates the cgroup of a service that starts.
    pub(super) fn make_cgroup(&mut self, id: UnitId) {
        let exists = |path: &Path| self.host.test(ConditionKind::PathExists, &path.to_string_lossy());
        if self.unit(id).cgroup.as_deref().is_some_and(exists) {
            return;
        }
        let slices = self.slice_limits(id);
        let unit = &mut self.units[id.index()];
        let Detail::Service(service) = &mut unit.detail else { return };
        if let Some(path) = self.host.create_cgroup(id, &unit.name, &service.config, &slices) {
            service.oom_kills = self.host.cgroup(&path).oom_kills;
            unit.cgroup = Some(path);
        }
    }

    /// Returns an error message if an enclosing slice requests isolation that cannot be provided.
    pub(super) fn refused_slice(&mut self, id: UnitId) -> Option<String> {
        slices_above(self.service(id).config.resources.slice()).into_iter().find_map(|name| {
            let slice = self.load(&name.parse().ok()?);
            let slice = self.unit(slice);
            (slice.load == LoadState::BadSetting).then(|| format!("{name}: {}", slice.load_error))
        })
    }

    /// Returns the name and limits of each slice that encloses a service, outermost first. Omits slices without limits.
    fn slice_limits(&mut self, id: UnitId) -> Vec<(String, Vec<Setting>)> {
        let slices = slices_above(self.service(id).config.resources.slice());
        let limits = |name: String| {
            let slice = self.load(&name.parse().ok()?);
            let Detail::Slice(settings) = &self.unit(slice).detail else { return None };
            (!settings.is_empty()).then(|| (name, settings.clone()))
        };
        slices.into_iter().filter_map(limits).collect()
    }

    /// Removes the resources that a stopped service leaves behind.
    pub(crate) fn clean_up_service(&mut self, id: UnitId) {
        let unit = &mut self.units[id.index()];
        let Detail::Service(service) = &unit.detail else { return };
        let restarts = service.state == ServiceState::AutoRestart;
        self.host.perform(Effect::CleanUp { name: &unit.name, config: &service.config, restarts });
        unit.cgroup.take_if(|path| self.host.remove_cgroup(id, path));
    }
}
