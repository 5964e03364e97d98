//! Implements the `Host` trait of `units-core` for Linux. It manages the descriptors and files that units need, and
//! leaves all state transitions to `units-core`.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use unit_file::{UnitName, Zone};
use units_core::config::Capacity;
use units_core::config::conditions::ConditionKind;
use units_core::config::exec::LogRate;
use units_core::config::general::InstallConfig;
use units_core::config::resources::Setting;
use units_core::config::service::{OomPolicy, ServiceConfig};
use units_core::config::triggers::SocketConfig;
use units_core::host::{
    CgroupStatus, Effect, Fragment, Group, Host, ProcessStatus, Program, Task, UnitFiles,
};
use units_core::{Event, Moment, Options, UnitId};

use crate::capture::Captures;
use crate::cgroup::{self, Cgroups};
use crate::control::clients::Control;
use crate::dynamic_users::DynamicUsers;
use crate::install::LinkDirectories;
use crate::log::Log;
use crate::open_files::OpenFiles;
use crate::path::Watches;
use crate::poll::{Poller, Source};
use crate::socket::Sockets;
use crate::{clock, host, lookup, spawn};

pub(crate) struct System {
    pub(crate) options: Options,
    /// The environment variables that every process receives.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) open_files: OpenFiles,
    /// A cache of the `.wants` and `.requires` directories, which are searched to find out whether a unit is enabled.
    /// The cache exists only while all units are being reloaded.
    pub(crate) link_directories: Option<LinkDirectories>,
    pub(crate) poller: Poller,
    pub(crate) cgroups: Cgroups,
    pub(crate) control: Control,
    pub(crate) path_watches: Watches,
    pub(crate) log: Log,
    pub(crate) captures: Captures,
    pub(crate) sockets: Sockets,
    /// For `Type=exec`: a pipe that a successful `execve` closes.
    pub(crate) exec_reports: HashMap<UnitId, OwnedFd>,
    /// The directories made for `PrivateTmp=`.
    pub(crate) private_tmp: BTreeMap<UnitName, PathBuf>,
    pub(crate) dynamic_users: DynamicUsers,
    /// The names of the submitted units that have just become inactive or failed. A submitted unit is a unit whose file
    /// came from a client.
    pub(crate) stopped: Vec<String>,
    pub(crate) listener: Option<Box<dyn FnMut(&Event)>>,
}

impl System {
    pub(crate) fn new(
        options: Options,
        poller: Poller,
        cgroups: Cgroups,
        control: Control,
        path_watches: Watches,
    ) -> Self {
        Self {
            environment: options.environment.iter().cloned().collect(),
            open_files: OpenFiles::take_over(options.pid1),
            link_directories: None,
            log: Log::open(&options),
            dynamic_users: DynamicUsers::new(&options.state_dir),
            options,
            poller,
            cgroups,
            control,
            path_watches,
            captures: Captures::default(),
            sockets: Sockets::default(),
            exec_reports: HashMap::new(),
            private_tmp: BTreeMap::new(),
            stopped: Vec::new(),
            listener: None,
        }
    }

    pub(crate) fn read_fstab(&mut self) {
        let Some((fstab, into)) = &self.options.fstab else { return };
        let warnings = crate::fstab::generate(fstab, into)
            .unwrap_or_else(|error| vec![format!("could not read {}: {error}", fstab.display())]);
        self.warn("", &warnings);
    }

    /// Performs the last step of a shutdown. Kills all remaining processes if this is PID 1, removes the control
    /// socket, and sends the pending responses to clients.
    pub(crate) fn close(&mut self) {
        self.log.report_dropped(Moment(u64::MAX));
        if self.options.pid1 {
            spawn::kill_all_processes(libc::SIGKILL);
        }
        let _ = fs::remove_file(&self.options.control_socket);
        self.control.flush_clients(&mut self.poller);
    }

    fn warn(&mut self, unit: &str, warnings: &[String]) {
        for warning in warnings {
            self.log.write(4, unit, warning);
        }
    }

    fn emit(&mut self, event: &Event) {
        if let Event::UnitChanged(state) = event {
            self.control.notify_subscribers(&mut self.poller, state);
            if matches!(state.active.as_str(), "inactive" | "failed")
                && Path::new(&state.fragment).starts_with(&self.options.transient_dir)
            {
                self.stopped.push(state.name.clone());
            }
        }
        if let Some(listener) = &mut self.listener {
            listener(event);
        }
    }

    fn spawn_task(&mut self, unit: &UnitName, task: Task) -> Result<i32, String> {
        let output = self.captures.open(unit, "units", None, false).ok_or("could not create a pipe")?;
        let pid = crate::background::spawn(&output, task);
        self.captures.adopt(pid.as_ref().ok(), &mut self.poller);
        pid
    }

    fn clean_up(&mut self, name: &UnitName, config: &ServiceConfig, restarts: bool) {
        if !restarts {
            self.sockets.connections.remove(name);
            self.log.set_rate(name.as_str(), LogRate::default());
        }
        self.remove_service_files(name, config, restarts);
    }

    fn poll_sockets(&mut self, id: UnitId, enabled: bool) {
        for fd in self.sockets.of(id) {
            if enabled {
                let _ = self.poller.add(fd, Source::Socket(id));
            } else {
                self.poller.remove(fd.as_fd());
            }
        }
    }

    fn close_sockets(&mut self, id: UnitId, remove: &[&Path]) {
        self.poll_sockets(id, false);
        self.sockets.close(id);
        for path in remove {
            let _ = fs::remove_file(path);
        }
    }

    fn touch_timer_stamp(&mut self, name: &UnitName) {
        let path = self.stamp_file(name);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        // Rewriting the empty file updates its modification time.
        if let Err(error) = created.and_then(|()| fs::write(&path, "")) {
            tracing::warn!(path = %path.display(), %error, "could not record a timer's last run");
        }
    }

    fn stamp_file(&self, timer: &UnitName) -> PathBuf {
        self.options.state_dir.join(format!("units/timers/stamp-{timer}"))
    }
}

impl Host for System {
    fn now(&self) -> Moment {
        clock::now()
    }

    fn wall_clock(&self) -> u64 {
        clock::wall_clock()
    }

    fn time_zone(&self) -> Zone {
        crate::zone::read(&self.options.config_dir)
    }

    fn random_id(&mut self) -> String {
        host::random_id()
    }

    fn test(&self, kind: ConditionKind, parameter: &str) -> bool {
        crate::conditions::test(kind, parameter)
    }

    fn process(&self, pid: i32) -> Option<ProcessStatus> {
        spawn::status(pid)
    }

    fn processes(&self, group: Group<'_>) -> Vec<i32> {
        match group {
            Group::Cgroup(path) => cgroup::processes(path),
            Group::Containers => crate::containers::that_can_stop(),
        }
    }

    fn cgroup(&self, path: &Path) -> CgroupStatus {
        CgroupStatus { populated: cgroup::is_populated(path), oom_kills: cgroup::oom_kills(path) }
    }

    fn spawn(&mut self, program: Program<'_>) -> Result<i32, String> {
        match program {
            Program::Command(launch) => self.launch(launch),
            Program::Task(unit, task) => self.spawn_task(unit, task),
        }
    }

    fn kill(&mut self, pid: i32, signal: i32) -> bool {
        spawn::kill(pid, signal)
    }

    fn create_cgroup(
        &mut self,
        id: UnitId,
        name: &UnitName,
        config: &ServiceConfig,
        slices: &[(String, Vec<Setting>)],
    ) -> Option<PathBuf> {
        let mut warnings: Vec<_> =
            slices.iter().flat_map(|(slice, limits)| self.cgroups.limit_slice(slice, limits)).collect();
        let resources = &config.resources;
        let together = config.oom_policy == OomPolicy::Kill;
        let (path, rejected) =
            self.cgroups.create(id, name.as_str(), resources.slice(), &resources.settings, together).unzip();
        warnings.extend(rejected.into_iter().flatten());
        self.warn(name.as_str(), &warnings);
        if let (Some(path), Some(user), true) = (&path, &config.exec.user, resources.delegate) {
            cgroup::delegate(path, user);
        }
        path
    }

    fn remove_cgroup(&mut self, id: UnitId, cgroup: &Path) -> bool {
        self.cgroups.remove(id, cgroup)
    }

    fn open_sockets(&mut self, id: UnitId, name: &UnitName, config: &SocketConfig) -> Result<(), String> {
        self.sockets.open(id, config).map(|warnings| self.warn(name.as_str(), &warnings))
    }

    fn perform(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Log { priority, unit, message } => self.log.write(priority, unit, message),
            Effect::Emit(event) => self.emit(event),
            Effect::ReportJob(job, state) => self.control.job_ended(&mut self.poller, job, state),
            Effect::KillCgroup(path) => cgroup::kill_all(path),
            Effect::CleanUp { name, config, restarts } => self.clean_up(name, config, restarts),
            Effect::Detach(mount_point) => {
                let _ = nix::mount::umount2(mount_point, nix::mount::MntFlags::MNT_DETACH);
            }
            Effect::WatchSockets(id) => self.poll_sockets(id, true),
            Effect::UnwatchSockets(id) => self.poll_sockets(id, false),
            Effect::CloseSockets(id, remove) => self.close_sockets(id, remove),
            Effect::MakeDirectory(path) => {
                if let Err(error) = fs::create_dir_all(path) {
                    tracing::warn!(?path, %error, "could not create a unit's directory");
                }
            }
            Effect::WatchPaths(id, config) => self.path_watches.watch(id, config),
            Effect::UnwatchPaths(id) => self.path_watches.unwatch(id),
            Effect::StampTimer(name) => self.touch_timer_stamp(name),
        }
    }
}

impl UnitFiles for System {
    fn fragment(&self, name: &UnitName) -> Fragment {
        lookup::fragment(&self.options, name)
    }

    fn drop_ins(&self, name: &UnitName) -> Vec<PathBuf> {
        lookup::drop_ins(&self.options, name)
    }

    fn links(&self, name: &UnitName, suffix: &str) -> Vec<UnitName> {
        lookup::links(&self.options, name, suffix)
    }

    fn file_state(&self, name: &UnitName, path: &Path, install: &InstallConfig) -> String {
        let state = |directories: &LinkDirectories| {
            crate::install::state(&self.options, directories, name, path, install)
        };
        self.link_directories.as_ref().map_or_else(|| state(&LinkDirectories::default()), state)
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        text_input::read(path)
    }

    fn timer_stamp(&self, name: &UnitName) -> Option<u64> {
        let modified = fs::metadata(self.stamp_file(name)).ok()?.modified().ok()?;
        modified.duration_since(std::time::UNIX_EPOCH).ok().map(units_core::micros)
    }

    fn capacity(of: Capacity) -> Option<u64> {
        match of {
            Capacity::Memory => host::memory_total(),
            Capacity::Tasks => host::tasks_total(),
        }
    }

    fn is_device_name(name: &str) -> bool {
        block_devices::is_device_name(name)
    }
}
