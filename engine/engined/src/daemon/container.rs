//! One container: what is on disk about it, and what is known while the engine runs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use engine_core::record::Record;
use tokio::sync::{Notify, watch};

use super::durable::Survive;
use super::exec::ExecSession;
use super::record_file::RecordFile;

/// What waiters watch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Phase {
    pub(crate) running: bool,
    /// How often the program has ended since the engine runs.
    pub(crate) exits: u64,
    pub(crate) exit_code: i32,
    pub(crate) error: String,
    pub(crate) removed: bool,
    /// Why removing it failed, when it did.
    pub(crate) removal_error: Option<String>,
}

/// A container.
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) dir: PathBuf,
    record: Mutex<Record>,
    file: RecordFile,
    pub(crate) phase: watch::Sender<Phase>,
    /// Held by what changes the container's life: start, stop's end, remove, rename, update.
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
    /// The running program.
    pub(crate) program: Mutex<Option<engine_runtime::Container>>,
    /// Ends a pending restart.
    pub(crate) no_restart: Notify,
    pub(crate) execs: Mutex<BTreeMap<String, Arc<ExecSession>>>,
    /// What must go when the program ends: published ports, names, addresses.
    pub(crate) network: Mutex<Option<super::sandbox::Sandbox>>,
    pub(crate) removal_waiters: super::compat_delay::RemovalWaiters,
    /// Clients that wait for the next program.
    pub(crate) attachers: super::attach::Attachers,
    /// How often the running program was short of memory, as far as clients were told.
    pub(crate) shortages: AtomicU64,
    /// Ends the health check of the running program.
    pub(crate) health_task: Mutex<Option<tokio::task::AbortHandle>>,
}

impl Container {
    pub(crate) fn new(dir: PathBuf, record: Record) -> Container {
        let phase =
            Phase { running: record.state.running, exit_code: record.state.exit_code, ..Phase::default() };
        Container {
            id: record.id.clone(),
            file: RecordFile::new(dir.clone()),
            dir,
            record: Mutex::new(record),
            phase: watch::Sender::new(phase),
            lifecycle: tokio::sync::Mutex::default(),
            program: Mutex::default(),
            no_restart: Notify::new(),
            execs: Mutex::default(),
            network: Mutex::default(),
            removal_waiters: super::compat_delay::RemovalWaiters::default(),
            attachers: super::attach::Attachers::default(),
            shortages: AtomicU64::new(0),
            health_task: Mutex::default(),
        }
    }

    /// What is on record. Held only for a moment, never across an await.
    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no code panics holding it")
    }

    pub(crate) fn name(&self) -> String {
        self.record().name.clone()
    }

    pub(crate) fn program(&self) -> Option<engine_runtime::Container> {
        self.program.lock().expect("no code panics holding it").clone()
    }

    /// Writes the record to disk.
    pub(crate) fn save(&self, survive: Survive) -> std::io::Result<()> {
        let record = self.record().clone();
        self.file.write(&record, survive)
    }

    /// Writes the record for the first time. It outlives a power cut, and so do the files it relies on.
    pub(crate) fn save_new(&self, relies_on: &[PathBuf], parent: &Path) -> std::io::Result<()> {
        let record = self.record().clone();
        self.file.create(&record, relies_on, parent)
    }

    /// Writes the record; what fails is logged, because the state in memory is right all the same.
    pub(crate) fn save_or_warn(&self, survive: Survive) {
        if let Err(error) = self.save(survive) {
            tracing::error!(container = %self.id, %error, "could not save the container's state");
        }
    }

    /// The attributes every event of this container has: labels, image, name.
    pub(crate) fn event_attributes(&self) -> BTreeMap<String, String> {
        let record = self.record();
        let mut attributes = record.config.labels.clone().unwrap_or_default();
        attributes.insert("image".into(), record.config.image.clone());
        attributes.insert("name".into(), record.name.clone());
        attributes
    }

    /// Where the log is, for the json-file driver.
    pub(crate) fn log_path(&self) -> PathBuf {
        self.dir.join(format!("{}-json.log", self.id))
    }
}
