//! A fake host that exists only in memory. The module `shell` simulates its processes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};

use unit_file::UnitName;
use units_api::UnitState;
use units_core::config::Capacity;
use units_core::config::conditions::ConditionKind;
use units_core::config::general::InstallConfig;
use units_core::config::mounts::SwapConfig;
use units_core::config::resources::Setting;
use units_core::config::service::ServiceConfig;
use units_core::config::triggers::{PathEvent, SocketConfig};
use units_core::exit::Exit;
use units_core::host::{
    CgroupStatus, Effect, Fragment, Group, Host, Launch, ProcessStatus, Program, Task, UnitFiles,
};
use units_core::{Event, JobId, Moment, UnitId};

use crate::shell::Process;

/// What the kernel would report to the supervisor's loop.
pub(crate) enum Notice {
    Exited(i32, Exit),
    Cgroup(UnitId),
    Executed(UnitId),
    Notified(UnitId, i32, String),
    Path(UnitId, bool),
}

#[derive(Default)]
pub(crate) struct Fake {
    pub(crate) now: Moment,
    pub(crate) clock_ahead: std::time::Duration,
    /// The contents of the files by path. Directories and mount points are empty files.
    pub(crate) files: BTreeMap<PathBuf, String>,
    pub(crate) processes: BTreeMap<i32, Process>,
    pub(crate) last_pid: i32,
    pub(crate) out_of_processes: bool,
    /// The cgroup of each process that the OOM killer has killed.
    pub(crate) oom_kills: Vec<PathBuf>,
    pub(crate) notices: VecDeque<Notice>,
    pub(crate) listening: BTreeSet<UnitId>,
    pub(crate) watches: BTreeMap<UnitId, Vec<(PathEvent, String)>>,
    pub(crate) stamps: BTreeMap<UnitName, u64>,
    pub(crate) journal: Vec<String>,
    /// What a subscriber last received about each unit.
    pub(crate) reported: BTreeMap<String, UnitState>,
    pub(crate) results: BTreeMap<JobId, String>,
}

pub(crate) fn unit_path(name: &str) -> PathBuf {
    Path::new("/units").join(name)
}

impl Fake {
    pub(crate) fn write(&mut self, path: &Path, text: &str) {
        self.files.insert(path.to_owned(), text.to_owned());
        for (id, watches) in &self.watches {
            for (event, _) in watches.iter().filter(|(_, watched)| Path::new(watched) == path) {
                self.notices
                    .push_back(Notice::Path(*id, matches!(event, PathEvent::Changed | PathEvent::Modified)));
            }
        }
    }

    pub(crate) fn members(&self, cgroup: &Path) -> Vec<i32> {
        self.processes
            .iter()
            .filter(|(_, process)| process.cgroup.as_deref() == Some(cgroup))
            .map(|(pid, _)| *pid)
            .collect()
    }

    fn spawn_command(&mut self, launch: &Launch<'_>) -> Result<i32, String> {
        if self.out_of_processes {
            return Err("could not fork".into());
        }
        let script = self.script(launch)?;
        if launch.reports_exec() && !script.starts_with("exit 2") {
            self.notices.push_back(Notice::Executed(launch.id));
        }
        Ok(self.start_process(Some(launch.id), launch.cgroup.map(Path::to_owned), &script))
    }

    fn spawn_task(&mut self, task: Task) -> Result<i32, String> {
        let script = match task {
            _ if self.out_of_processes => return Err("could not fork".into()),
            Task::Mount(config) => format!("while [ ! -e {} ]; touch {}", config.what, config.mount_point),
            Task::Unmount(mount_point) => format!("rm {mount_point}"),
            Task::SwapOn(SwapConfig { what, .. }) | Task::AwaitDevice(what) => {
                format!("while [ ! -e {what} ]")
            }
            Task::SwapOff(_) => "true".into(),
        };
        Ok(self.start_process(None, None, &script))
    }
}

impl Host for Fake {
    fn now(&self) -> Moment {
        self.now
    }

    fn wall_clock(&self) -> u64 {
        1_700_000_000_000_000 + self.now.after(self.clock_ahead).0
    }

    fn random_id(&mut self) -> String {
        format!("{:032x}", self.now.0)
    }

    fn test(&self, kind: ConditionKind, parameter: &str) -> bool {
        match kind {
            ConditionKind::KernelVersion => true,
            ConditionKind::PathExistsGlob => {
                self.files.keys().any(|path| unit_file::glob::matches(parameter, &path.to_string_lossy()))
            }
            _ => self.files.contains_key(Path::new(parameter)),
        }
    }

    fn process(&self, pid: i32) -> Option<ProcessStatus> {
        self.processes.get(&pid).map(|_| ProcessStatus { alive: true, parent: 1, is_child: true })
    }

    fn processes(&self, group: Group<'_>) -> Vec<i32> {
        match group {
            Group::Cgroup(path) => self.members(path),
            Group::Containers => Vec::new(),
        }
    }

    fn cgroup(&self, path: &Path) -> CgroupStatus {
        let oom_kills = self.oom_kills.iter().filter(|victim| *victim == path).count() as u64;
        CgroupStatus { populated: !self.members(path).is_empty(), oom_kills }
    }

    fn spawn(&mut self, program: Program<'_>) -> Result<i32, String> {
        match program {
            Program::Command(launch) => self.spawn_command(launch),
            Program::Task(_, task) => self.spawn_task(task),
        }
    }

    fn kill(&mut self, pid: i32, signal: i32) -> bool {
        self.signal(pid, signal)
    }

    fn create_cgroup(
        &mut self,
        _: UnitId,
        name: &UnitName,
        _: &ServiceConfig,
        _: &[(String, Vec<Setting>)],
    ) -> Option<PathBuf> {
        Some(Path::new("/cgroup").join(name.as_str()))
    }

    fn remove_cgroup(&mut self, _: UnitId, cgroup: &Path) -> bool {
        self.members(cgroup).is_empty()
    }

    fn open_sockets(&mut self, _: UnitId, _: &UnitName, _: &SocketConfig) -> Result<(), String> {
        Ok(())
    }

    fn perform(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Log { unit, message, .. } => {
                self.journal.push(format!("{} {unit}: {message}", self.now.0 / 1000));
                assert!(self.journal.len() < 20_000, "the core does not come to rest");
            }
            Effect::Emit(Event::UnitChanged(state)) => {
                _ = self.reported.insert(state.name.clone(), (**state).clone())
            }
            Effect::Emit(_) => {}
            Effect::ReportJob(job, state) => {
                assert!(self.results.insert(job, state.result.clone()).is_none(), "{state:?} ended twice");
            }
            Effect::KillCgroup(path) => {
                for pid in self.members(path) {
                    self.signal(pid, libc::SIGKILL);
                }
            }
            Effect::CleanUp { config, .. } => {
                if let Some(path) = &config.pid_file {
                    self.files.remove(Path::new(path));
                }
            }
            Effect::Detach(mount_point) => _ = self.files.remove(Path::new(mount_point)),
            Effect::WatchSockets(id) => _ = self.listening.insert(id),
            Effect::UnwatchSockets(id) | Effect::CloseSockets(id, _) => _ = self.listening.remove(&id),
            Effect::MakeDirectory(path) => self.write(Path::new(path), ""),
            Effect::WatchPaths(id, config) => _ = self.watches.insert(id, config.watches.clone()),
            Effect::UnwatchPaths(id) => _ = self.watches.remove(&id),
            Effect::StampTimer(name) => _ = self.stamps.insert(name.clone(), self.wall_clock()),
        }
    }
}

impl UnitFiles for Fake {
    fn fragment(&self, name: &UnitName) -> Fragment {
        let mut paths =
            [name.clone()].into_iter().chain(name.template()).map(|name| unit_path(name.as_str()));
        let file = paths.find(|path| self.files.contains_key(path)).map(Fragment::File);
        file.or_else(|| units_core::builtin::text(name.as_str()).map(Fragment::Builtin))
            .unwrap_or(Fragment::Missing)
    }

    fn drop_ins(&self, name: &UnitName) -> Vec<PathBuf> {
        let below = |name: UnitName| {
            let directory = unit_path(&format!("{name}.d"));
            self.files
                .range(directory.clone()..)
                .map(|(path, _)| path.clone())
                .take_while(move |path| path.starts_with(&directory))
        };
        name.template().into_iter().chain([name.clone()]).flat_map(below).collect()
    }

    fn links(&self, _: &UnitName, _: &str) -> Vec<UnitName> {
        Vec::new()
    }

    fn file_state(&self, _: &UnitName, _: &Path, _: &InstallConfig) -> String {
        "static".into()
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        self.files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn timer_stamp(&self, name: &UnitName) -> Option<u64> {
        self.stamps.get(name).copied()
    }

    fn capacity(_: Capacity) -> Option<u64> {
        Some(1 << 30)
    }

    fn is_device_name(name: &str) -> bool {
        name.starts_with("/dev/")
    }
}
