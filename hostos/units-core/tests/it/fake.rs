//! A host that exists only in memory. Its processes are in `shell`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};

use unit_file::UnitName;
use units_api::{JobState, UnitState};
use units_core::config::Capacity;
use units_core::config::conditions::ConditionKind;
use units_core::config::general::InstallConfig;
use units_core::config::mounts::SwapConfig;
use units_core::config::resources::Setting;
use units_core::config::service::ServiceConfig;
use units_core::config::triggers::{PathConfig, PathEvent, SocketConfig};
use units_core::exit::Exit;
use units_core::host::{Fragment, Host, Launch, Processes, Task, Triggers, UnitFiles};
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
    /// Directories and mount points are empty files.
    pub(crate) files: BTreeMap<PathBuf, String>,
    pub(crate) processes: BTreeMap<i32, Process>,
    pub(crate) last_pid: i32,
    pub(crate) out_of_processes: bool,
    /// The cgroup of each victim.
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
}

impl Host for Fake {
    fn now(&self) -> Moment {
        self.now
    }

    fn wall_clock(&self) -> u64 {
        1_700_000_000_000_000 + self.now.0
    }

    fn random_id(&mut self) -> String {
        format!("{:032x}", self.now.0)
    }

    fn capacity(_: Capacity) -> Option<u64> {
        Some(1 << 30)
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

    fn is_device_name(name: &str) -> bool {
        name.starts_with("/dev/")
    }

    fn log(&mut self, _: u8, unit: &str, message: &str) {
        self.journal.push(format!("{} {unit}: {message}", self.now.0 / 1000));
        assert!(self.journal.len() < 20_000, "the core does not come to rest");
    }

    fn emit(&mut self, event: &Event) {
        if let Event::UnitChanged(state) = event {
            self.reported.insert(state.name.clone(), (**state).clone());
        }
    }

    fn job_ended(&mut self, job: JobId, state: &JobState) {
        assert!(self.results.insert(job, state.result.clone()).is_none(), "{state:?} ended twice");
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
}

impl Processes for Fake {
    fn spawn(&mut self, launch: &Launch<'_>) -> Result<i32, String> {
        if self.out_of_processes {
            return Err("could not fork".into());
        }
        let script = self.script(launch)?;
        if launch.reports_exec() && !script.starts_with("exit 2") {
            self.notices.push_back(Notice::Executed(launch.id));
        }
        Ok(self.start_process(Some(launch.id), launch.cgroup.map(Path::to_owned), &script))
    }

    fn spawn_task(&mut self, _: &UnitName, task: Task) -> Result<i32, String> {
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

    fn kill(&mut self, pid: i32, signal: i32) -> bool {
        self.signal(pid, signal)
    }

    fn is_alive(&self, pid: i32) -> bool {
        self.processes.contains_key(&pid)
    }

    fn parent_of(&self, pid: i32) -> Option<i32> {
        self.is_alive(pid).then_some(1)
    }

    fn own_pid(&self) -> i32 {
        1
    }

    fn containers(&self) -> Vec<i32> {
        Vec::new()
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
        !self.is_populated(cgroup)
    }

    fn processes(&self, cgroup: &Path) -> Vec<i32> {
        self.processes
            .iter()
            .filter(|(_, process)| process.cgroup.as_deref() == Some(cgroup))
            .map(|(pid, _)| *pid)
            .collect()
    }

    fn is_populated(&self, cgroup: &Path) -> bool {
        !self.processes(cgroup).is_empty()
    }

    fn oom_kills(&self, cgroup: &Path) -> u64 {
        self.oom_kills.iter().filter(|path| *path == cgroup).count() as u64
    }

    fn kill_all(&mut self, cgroup: &Path) -> bool {
        self.processes(cgroup).into_iter().all(|pid| self.signal(pid, libc::SIGKILL))
    }

    fn clean_up(&mut self, _: &UnitName, config: &ServiceConfig, _: bool) {
        if let Some(path) = &config.pid_file {
            self.files.remove(Path::new(path));
        }
    }

    fn detach(&mut self, mount_point: &str) {
        self.files.remove(Path::new(mount_point));
    }
}

impl Triggers for Fake {
    fn open_sockets(&mut self, _: UnitId, _: &UnitName, _: &SocketConfig) -> Result<(), String> {
        Ok(())
    }

    fn poll_sockets(&mut self, id: UnitId, enabled: bool) {
        if enabled {
            self.listening.insert(id);
        } else {
            self.listening.remove(&id);
        }
    }

    fn close_sockets(&mut self, id: UnitId, _: &[&Path]) {
        self.listening.remove(&id);
    }

    fn make_directory(&mut self, path: &str) {
        self.write(Path::new(path), "");
    }

    fn watch_paths(&mut self, id: UnitId, config: &PathConfig) {
        self.watches.insert(id, config.watches.clone());
    }

    fn unwatch_paths(&mut self, id: UnitId) {
        self.watches.remove(&id);
    }

    fn timer_stamp(&self, name: &UnitName) -> Option<u64> {
        self.stamps.get(name).copied()
    }

    fn touch_timer_stamp(&mut self, name: &UnitName) {
        self.stamps.insert(name.clone(), self.wall_clock());
    }
}
