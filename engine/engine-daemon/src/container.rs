//! One container's stored record and in-memory state.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use engine_core::lifecycle::State;
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_data::durable::Survive;
use engine_data::record_file::RecordFile;
use engine_runtime::Stats;
use tokio::sync::watch;

use super::exec::ExecSession;

/// A container.
pub struct Container {
    pub(crate) id: String,
    pub(crate) dir: PathBuf,
    record: Mutex<Record>,
    file: RecordFile,
    /// Wakes the tasks that wait for a state.
    changed: watch::Sender<()>,
    /// The lock for life cycle changes: start, the end of a stop, remove, rename, update, connect and commit.
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
    /// The connection to the shim, from start to clean-up. Its presence does not mean that the container is running;
    /// only the record says that.
    program: Mutex<Option<engine_runtime::Container>>,
    pub(crate) execs: Mutex<BTreeMap<String, Arc<ExecSession>>>,
    /// The network resources to release when the program exits: published ports, names and addresses.
    pub(crate) network: Mutex<Option<super::sandbox::Sandbox>>,
    /// Whether another container may ever have joined this container's network namespace.
    pub(crate) may_have_sidecars: AtomicBool,
    /// Whether the ports published by the container's latest start still need to be checked for conflicts on the user's
    /// workstation.
    pub(crate) has_unchecked_ports: AtomicBool,
    pub(crate) removal_waiters: super::compat_delay::RemovalWaiters,
    /// The clients that wait to attach to the next run.
    pub(crate) attachers: super::attach::Attachers,
    /// The number of out-of-memory events of the current run that have been reported to clients.
    pub(crate) shortages: AtomicU64,
    /// How often the container was paused or resumed.
    pub(crate) pauses: AtomicU64,
    /// The handle that aborts the health check of the running program.
    pub(crate) health_task: Mutex<Option<tokio::task::AbortHandle>>,
}

impl Container {
    pub(crate) fn new(dir: PathBuf, record: Record) -> Container {
        Container {
            id: record.id.clone(),
            file: RecordFile::new(dir.clone()),
            dir,
            record: Mutex::new(record),
            changed: watch::Sender::new(()),
            lifecycle: tokio::sync::Mutex::default(),
            program: Mutex::default(),
            execs: Mutex::default(),
            network: Mutex::default(),
            may_have_sidecars: AtomicBool::new(false),
            has_unchecked_ports: AtomicBool::new(false),
            removal_waiters: super::compat_delay::RemovalWaiters::default(),
            attachers: super::attach::Attachers::default(),
            shortages: AtomicU64::new(0),
            pauses: AtomicU64::new(0),
            health_task: Mutex::default(),
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the directory with the container's record, log and network files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Locks the record for reading. Hold the result only briefly, and never across an await.
    pub fn view(&self) -> impl Deref<Target = Record> + '_ {
        self.record()
    }

    /// Locks the record for writing. Hold the guard only briefly, and never across an await.
    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no code panics holding it")
    }

    /// Takes the lifecycle lock for a request. Fails if the container was removed first.
    pub(crate) async fn lock_existing(&self) -> Result<tokio::sync::MutexGuard<'_, ()>> {
        let lock = self.lifecycle.lock().await;
        if self.record().state.is_removed() {
            return Err(Error::missing(format!("No such container: {}", self.id)));
        }
        Ok(lock)
    }

    pub fn name(&self) -> String {
        self.record().name.clone()
    }

    /// Returns the container's program if the container is alive. Locks the record.
    pub(crate) fn program(&self) -> Option<engine_runtime::Container> {
        let alive = self.record().state.is_alive();
        if !alive {
            return None;
        }
        self.program.lock().expect("no code panics holding it").clone()
    }

    /// Returns the program, or an error if the container is not alive.
    pub(crate) fn running_program(&self) -> Result<engine_runtime::Container> {
        self.program().ok_or_else(|| self.record().not_running())
    }

    /// Returns the PID of the first process and the cgroup's statistics, or `None` if the container is not running.
    pub fn usage(&self) -> Result<Option<(i32, Stats)>> {
        let Some(program) = self.program() else { return Ok(None) };
        Ok(Some((program.pid(), program.stats()?)))
    }

    /// Returns the host PIDs of the container's processes.
    pub fn pids(&self) -> Result<Vec<i32>> {
        self.record().check_alive()?;
        Ok(self.running_program()?.pids()?)
    }

    /// The IDs of the exec sessions that have not ended.
    pub fn open_execs(&self) -> Vec<String> {
        let execs = self.execs.lock().expect("no code panics holding it");
        execs.values().filter(|exec| exec.exit_code().is_none()).map(|exec| exec.id.clone()).collect()
    }

    pub(super) fn set_program(&self, program: Option<engine_runtime::Container>) {
        *self.program.lock().expect("no code panics holding it") = program;
    }

    /// Waits until the container's state satisfies `reached`, and returns that state.
    pub async fn wait_until(&self, reached: impl Fn(&State) -> bool) -> State {
        let mut changed = self.changed.subscribe();
        loop {
            let state = self.record().state.clone();
            if reached(&state) || changed.changed().await.is_err() {
                return state;
            }
        }
    }

    /// Waits up to `limit` for a state, and returns whether it was reached.
    pub async fn wait_at_most(&self, limit: Duration, reached: impl Fn(&State) -> bool) -> bool {
        tokio::time::timeout(limit, self.wait_until(reached)).await.is_ok()
    }

    pub(super) fn wake_waiters(&self) {
        self.changed.send_replace(());
    }

    /// Writes the record to disk.
    pub(crate) fn save(&self, survive: Survive) -> std::io::Result<()> {
        self.file.write(&self.record, survive)
    }

    /// Writes the record for the first time, and syncs it together with the files in `relies_on`.
    pub(crate) fn save_new(&self, relies_on: &[PathBuf], parent: &Path) -> std::io::Result<()> {
        self.file.create(&self.record, relies_on, parent)
    }

    /// Writes the record. A failure is only logged, because the state in memory is still correct.
    pub(crate) fn save_state(&self) {
        let removed = self.record().state.is_removed();
        if !removed && let Err(error) = self.save(Survive::Crash) {
            tracing::error!(container = %self.id, %error, "could not save the container's state");
        }
    }

    /// Returns the path of the json-file log.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join(format!("{}-json.log", self.id))
    }
}
