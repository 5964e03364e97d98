//! A fake supervisor that speaks the real protocol but runs no processes.
//!
//! Like PID 1, it outlives the daemon. It records every operation with its time, for tests to check. A unit with
//! `ExecStart=/bin/false` fails, a unit with `Type=notify` never becomes ready, and a unit with `ExecStart=/bin/echo`
//! ends at once. With `ExecStart=/bin/crash`, the restart count grows at every query. Any other unit runs until it or
//! its `BindsTo=` unit is stopped. The units in `Requires=` and `Also=` must exist, and the units in `Requires=` are
//! started too.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Instant, SystemTime};

use units_api::{Answer, ErrorKind, FileText, JobState, Method, Request, UnitState, WireError};

/// What was done to a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// The unit's file was written.
    Submitted,
    /// A stopped unit was started.
    Started,
    /// A running unit was stopped.
    Stopped,
    /// The unit's file was removed.
    Removed,
}

/// Something done to a unit.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The time of the operation.
    pub at: Instant,
    /// The kind of operation.
    pub what: OperationKind,
    /// The name of the unit.
    pub unit: String,
}

/// A supervisor; its threads end with the process.
#[derive(Clone)]
pub struct Supervisor {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    units: BTreeMap<String, Unit>,
    operations: Vec<Operation>,
    listeners: Vec<UnixStream>,
    /// Units whose next start is neither performed nor answered.
    lost_starts: BTreeSet<String>,
}

#[derive(Default)]
struct Unit {
    text: Option<String>,
    active: &'static str,
    job: &'static str,
    /// Microseconds since 1970 at which `active` changed.
    changed: u64,
    restarts: u32,
    is_busy: bool,
}

impl Supervisor {
    /// Listens on a socket.
    ///
    /// # Panics
    /// Panics if the socket cannot be made.
    #[must_use]
    pub fn start(socket: &Path) -> Self {
        let listener =
            UnixListener::bind(socket).unwrap_or_else(|error| panic!("{}: {error}", socket.display()));
        let supervisor = Self { state: Arc::default() };
        let accepting = supervisor.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let serving = accepting.clone();
                std::thread::spawn(move || serving.serve(&stream));
            }
        });
        supervisor
    }

    /// Everything that was done, in order.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        self.lock().operations.clone()
    }

    /// An alias of [`Self::operations`], under the name that earlier releases used.
    #[must_use]
    pub fn deeds(&self) -> Vec<Operation> {
        self.operations()
    }

    /// The units that run.
    #[must_use]
    pub fn running(&self) -> BTreeSet<String> {
        let state = self.lock();
        state.units.iter().filter(|(_, unit)| unit.active == "active").map(|(name, _)| name.clone()).collect()
    }

    /// The file of a unit.
    #[must_use]
    pub fn text(&self, unit: &str) -> Option<String> {
        self.lock().units.get(unit)?.text.clone()
    }

    /// Makes a unit fail.
    pub fn fail(&self, unit: &str) {
        let mut state = self.lock();
        if let Some(unit) = state.units.get_mut(unit) {
            unit.active = "failed";
            unit.changed = now();
        }
        state.notify(unit);
    }

    /// Sets the job that is reported for a unit.
    pub fn set_job(&self, unit: &str, job: &'static str) {
        self.lock().units.entry(unit.to_owned()).or_default().job = job;
    }

    /// Sets whether a unit is busy. Stopping a busy unit fails, and starting it does not complete.
    pub fn set_busy(&self, unit: &str, is_busy: bool) {
        self.lock().units.entry(unit.to_owned()).or_default().is_busy = is_busy;
    }

    /// Makes the supervisor drop the next request to start a unit, so that the sender keeps waiting for a reply.
    pub fn lose_next_start(&self, unit: &str) {
        self.lock().lost_starts.insert(unit.to_owned());
    }

    /// Returns whether all requests that [`Self::lose_next_start`] marked have arrived and been dropped.
    #[must_use]
    pub fn has_lost_starts(&self) -> bool {
        self.lock().lost_starts.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock panics")
    }

    fn serve(&self, stream: &UnixStream) {
        for line in BufReader::new(stream).lines() {
            let Ok(line) = line else { return };
            let Ok(request) = serde_json::from_str::<Request>(&line) else { return };
            let mut state = self.lock();
            if let Method::Start(job) = &request.method
                && job.units.iter().any(|unit| state.lost_starts.remove(unit))
            {
                continue;
            }
            let answer = Answer { id: request.id, ..state.answer(&request.method) };
            let mut bytes = serde_json::to_vec(&answer).expect("an answer is plain");
            bytes.push(b'\n');
            if (&mut &*stream).write_all(&bytes).is_err() {
                return;
            }
            if request.method == Method::Subscribe {
                state.listeners.extend(stream.try_clone());
            }
        }
    }
}

impl State {
    fn answer(&mut self, method: &Method) -> Answer {
        let ok = Answer { ok: true, ..Answer::default() };
        match method {
            Method::Submit { unit, text } => {
                self.units.entry(unit.clone()).or_default().text = Some(text.clone());
                self.note(OperationKind::Submitted, unit);
                ok
            }
            Method::Remove { unit } => {
                let Some(has) = self.units.get_mut(unit).filter(|has| has.text.is_some()) else {
                    return refused(ErrorKind::NotFound, &format!("unit {unit} was not submitted"));
                };
                has.text = None;
                self.note(OperationKind::Removed, unit);
                ok
            }
            Method::Start(job) if self.names_missing_unit(&job.units, "Requires=") => {
                refused(ErrorKind::NotFound, "a required unit was not found")
            }
            Method::Enable(install) if self.names_missing_unit(&install.units, "Also=") => {
                refused(ErrorKind::NotFound, "a unit to enable was not found")
            }
            Method::Start(job) => self.jobs(&job.units, Self::start),
            Method::Stop(job) => self.jobs(&job.units, Self::stop),
            Method::Status { units } => {
                for name in units {
                    if let Some(unit) = self.units.get_mut(name)
                        && unit.text.as_ref().is_some_and(|text| text.contains("ExecStart=/bin/crash"))
                    {
                        unit.restarts += 1;
                        self.notify(name);
                    }
                }
                let states = units.iter().map(|name| self.state(name)).collect();
                Answer { units: Some(states), ..Answer::default() }
            }
            Method::Cat { unit } => {
                let text = self.units.get(unit).and_then(|unit| unit.text.clone()).unwrap_or_default();
                Answer { files: Some(vec![FileText { path: unit.clone(), text }]), ..Answer::default() }
            }
            Method::Show { .. } => Answer { properties: Some(BTreeMap::new()), ..Answer::default() },
            Method::Enable(_) | Method::Disable(_) => {
                Answer { changes: Some(Vec::new()), ..Answer::default() }
            }
            Method::ResetFailed { units } => {
                for (_, unit) in
                    self.units.iter_mut().filter(|(name, it)| units.contains(name) && it.active == "failed")
                {
                    unit.active = "inactive";
                }
                ok
            }
            Method::Ping | Method::Subscribe => ok,
            other => refused(ErrorKind::BadRequest, &format!("{other:?} is not known to tests")),
        }
    }

    fn names_missing_unit(&self, units: &[String], setting: &str) -> bool {
        let text = |name: &str| self.units.get(name)?.text.as_deref();
        let lines = units.iter().filter_map(|name| text(name)).flat_map(str::lines);
        lines.filter_map(|line| line.strip_prefix(setting)).any(|named| text(named).is_none())
    }

    fn jobs(&mut self, units: &[String], each: fn(&mut Self, &str)) -> Answer {
        if let Some(unknown) = units.iter().find(|unit| !self.units.contains_key(*unit)) {
            return refused(ErrorKind::NotFound, &format!("unit {unknown} not found"));
        }
        let mut jobs = Vec::new();
        for unit in units {
            each(self, unit);
            jobs.push(JobState { unit: unit.clone(), result: "done".into(), ..JobState::default() });
        }
        Answer { jobs: Some(jobs), ..Answer::default() }
    }

    fn start(&mut self, name: &str) {
        let unit = self.units.entry(name.to_owned()).or_default();
        let has_limit = unit.text.as_ref().is_some_and(|text| text.contains("StartLimitBurst=1"));
        if unit.active == "active" || (unit.active == "failed" && has_limit) {
            return;
        }
        unit.active = match unit.text.as_deref().unwrap_or_default() {
            text if text.contains("ExecStart=/bin/false") => "failed",
            text if text.contains("ExecStart=/bin/echo") => "inactive",
            text if text.contains("Type=notify") || unit.is_busy => "activating",
            _ => "active",
        };
        unit.changed = now();
        let text = unit.text.clone().unwrap_or_default();
        self.note(OperationKind::Started, name);
        text.lines().filter_map(|line| line.strip_prefix("Requires=")).for_each(|name| self.start(name));
    }

    fn stop(&mut self, name: &str) {
        let unit = self.units.entry(name.to_owned()).or_default();
        if ["active", "activating"].contains(&unit.active) && !unit.is_busy {
            unit.active = "inactive";
            unit.changed = now();
            self.note(OperationKind::Stopped, name);
            let binding = format!("BindsTo={name}\n");
            let bound = self
                .units
                .iter()
                .filter(|(_, unit)| unit.text.as_ref().is_some_and(|text| text.contains(&binding)));
            for name in Vec::from_iter(bound.map(|(name, _)| name.clone())) {
                self.stop(&name);
            }
        }
    }

    fn note(&mut self, what: OperationKind, unit: &str) {
        self.operations.push(Operation { at: Instant::now(), what, unit: unit.to_owned() });
        self.notify(unit);
    }

    fn notify(&mut self, unit: &str) {
        let event = Answer { event: Some(self.state(unit)), ..Answer::default() };
        let mut bytes = serde_json::to_vec(&event).expect("an event is plain");
        bytes.push(b'\n');
        self.listeners.retain_mut(|listener| listener.write_all(&bytes).is_ok());
    }

    fn state(&self, name: &str) -> UnitState {
        let unit = self.units.get(name);
        let loaded = unit.is_some_and(|unit| unit.text.is_some());
        let active = unit.map(|unit| unit.active).filter(|active| !active.is_empty()).unwrap_or("inactive");
        let sub = match active {
            "active" => "running",
            "failed" => "failed",
            "activating" => "start",
            _ => "dead",
        };
        UnitState {
            name: name.to_owned(),
            load: if loaded { "loaded" } else { "not-found" }.into(),
            active: active.into(),
            sub: sub.into(),
            job: unit.map_or("", |unit| unit.job).into(),
            result: if active == "failed" { "exit-code" } else { "success" }.into(),
            exit_code: if active == "failed" { "exited" } else { "" }.into(),
            exit_status: i32::from(active == "failed"),
            restarts: unit.map_or(0, |unit| unit.restarts),
            changed: unit.map_or(0, |unit| unit.changed),
            ..UnitState::default()
        }
    }
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

fn refused(kind: ErrorKind, message: &str) -> Answer {
    Answer { error: Some(WireError { kind, message: message.into() }), ..Answer::default() }
}
