//! Simulates the supervisor's event loop and `systemctl` on the fake host. The clock skips ahead to the next event.

use std::path::Path;
use std::time::Duration;

use unit_file::Specifiers;
use units_api::{ErrorKind, JobMode, JobRequest, ShutdownAction, WireError};
use units_core::{JobId, JobKind, Moment, Options, UnitId, Units};

use crate::case::Subject;
use crate::fake::{Fake, Notice, unit_path};

pub(crate) struct Simulation {
    pub(crate) units: Units<Fake>,
}

impl Simulation {
    /// Creates a simulation from the names and texts of unit files.
    pub(crate) fn new(files: &[(impl AsRef<str>, impl AsRef<str>)]) -> Self {
        let mut host = Fake { now: Moment(1_000_000), last_pid: 1, ..Fake::default() };
        host.files.extend(["/proc", "/tmp"].map(|path| (path.into(), String::new())));
        host.files
            .extend(files.iter().map(|(name, text)| (unit_path(name.as_ref()), text.as_ref().to_owned())));
        Self { units: Units::new(host, Options::system(), Specifiers::default()) }
    }

    pub(crate) fn id(&mut self, unit: &str) -> UnitId {
        self.units.load(&unit.parse().unwrap())
    }

    pub(crate) fn request(
        &mut self,
        unit: &str,
        kind: JobKind,
        mode: JobMode,
    ) -> Result<Option<JobId>, WireError> {
        let jobs = self.units.request(&JobRequest { units: vec![unit.into()], mode, wait: false }, kind);
        self.units.dispatch();
        Ok(jobs?.first().map(|(job, _)| *job))
    }

    /// Handles one event. Returns false if no event occurs before `until`.
    pub(crate) fn step(&mut self, until: Moment) -> bool {
        let notices = &mut self.units.host.notices;
        // As the real loop does, reap before looking at cgroups.
        let next = notices.iter().position(|notice| !matches!(notice, Notice::Cgroup(_))).unwrap_or(0);
        match notices.remove(next) {
            Some(Notice::Exited(pid, exit)) => self.units.process_exited(pid, exit),
            Some(Notice::Cgroup(id)) => self.units.cgroup_changed(id),
            Some(Notice::Executed(id)) => self.units.service_executed(id),
            Some(Notice::Notified(id, pid, message)) => self.units.notified(id, pid, &message),
            Some(Notice::Path(id, triggers)) => self.units.path_changed(id, triggers),
            None if self.advance(until) => {}
            None => return false,
        }
        self.units.dispatch();
        true
    }

    fn advance(&mut self, until: Moment) -> bool {
        let processes = self.units.host.processes.iter().map(|(pid, process)| (process.wakes, Some(*pid)));
        let next = processes
            .chain(self.units.next_deadline().map(|at| (at, None)))
            .min()
            .filter(|(at, _)| *at <= until);
        self.units.host.now = next.map_or(until, |(at, _)| at).max(self.units.host.now);
        match next {
            Some((_, Some(pid))) => self.units.host.resume(pid),
            Some((_, None)) => self.units.run_timeouts(),
            None => {}
        }
        next.is_some()
    }

    /// Shuts down and returns how long the shutdown took.
    pub(crate) fn shut_down(&mut self) -> Duration {
        let began = self.units.host.now;
        self.units.begin_shutdown(ShutdownAction::Poweroff, "test");
        self.units.dispatch();
        while self.units.finished().is_none() {
            assert!(self.step(began.after(Duration::from_secs(3600))), "the shutdown does not end");
        }
        self.units.host.now.since(began)
    }

    /// Waits for a job, and returns the exit code that systemctl would give.
    fn run_job(&mut self, unit: &str, kind: JobKind) -> i32 {
        let job = match self.request(unit, kind, JobMode::Replace).map_err(|error| error.kind) {
            Ok(Some(job)) => job,
            Ok(None) => return 0,
            Err(ErrorKind::NotFound) => return 5,
            Err(ErrorKind::NotApplicable) if kind == JobKind::Reload => return 3,
            Err(_) => return 1,
        };
        let limit = self.units.host.now.after(Duration::from_secs(600));
        while !self.units.host.results.contains_key(&job) {
            assert!(self.step(limit), "the job for {unit} does not end");
        }
        i32::from(!matches!(self.units.host.results[&job].as_str(), "done" | "skipped"))
    }
}

impl Subject for Simulation {
    fn systemctl(&mut self, arguments: &[&str]) -> i32 {
        let kind = match *arguments {
            ["kill", "-s", "KILL", unit] => {
                return self.units.kill(&[unit.into()], libc::SIGKILL, "all").is_err().into();
            }
            ["reset-failed", unit] => return self.units.reset_failed(&[unit.into()]).is_err().into(),
            ["start", ..] => JobKind::Start,
            ["stop", ..] => JobKind::Stop,
            ["restart", ..] => JobKind::Restart,
            ["try-restart", ..] => JobKind::TryRestart,
            ["reload", ..] => JobKind::Reload,
            ["reload-or-restart", ..] => JobKind::ReloadOrStart,
            _ => panic!("the simulation does not know {arguments:?}"),
        };
        arguments[1..].iter().map(|unit| self.run_job(unit, kind)).max().unwrap()
    }

    fn property(&mut self, unit: &str, key: &str) -> String {
        let id = self.id(unit);
        self.units.properties(id).remove(key).unwrap_or_default()
    }

    fn sleep(&mut self, span: Duration) {
        let until = self.units.host.now.after(span);
        while self.step(until) {}
    }

    fn read(&self, path: &Path) -> String {
        self.units.host.files.get(path).cloned().unwrap_or_default()
    }

    fn write(&mut self, path: &Path, text: &str) {
        self.units.host.write(path, text);
    }

    fn remove(&mut self, path: &Path) {
        self.units.host.files.remove(path);
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = &self.units.host.journal;
            self.units.host.files.iter().for_each(|(path, text)| eprintln!("{}: {text:?}", path.display()));
            eprintln!("{}", journal[journal.len().saturating_sub(25)..].join("\n"));
        }
    }
}
