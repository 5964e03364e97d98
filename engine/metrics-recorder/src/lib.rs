//! Measures a machine, its units and its containers, and keeps six hours of history in memory.
//!
//! Metrics come from cgroups and `/proc`, and the engine is used only to list its containers. The recorder therefore
//! also works with systemd and dockerd. Nothing is written to disk or to the cluster's store.
//!
//! The scheduler's leader fetches counters only for autoscaled workloads. The engine also runs a recorder, because a
//! machine outside a cluster runs no fleetd.

mod archive;
mod cgroup;
mod containers;
mod procfs;
mod prometheus;
mod readings;
mod ring;
mod sample;
mod scrape;
mod units;
mod usage;

use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use metrics_api::{History, HistoryQuery, Probe, Reading};

use archive::Archive;
use containers::Engine;
use sample::Sample;

/// The delay before the first sample, so that sampling does not slow a boot.
const START_DELAY: Duration = Duration::from_secs(3);

/// The metrics of this machine. Clones share them.
#[derive(Clone)]
pub struct Recorder {
    inner: Arc<Inner>,
}

struct Inner {
    engine: Option<Engine>,
    data_directory: PathBuf,
    /// The monotonic time from which points are numbered, so that setting the wall clock does not disturb the history.
    epoch: Instant,
    archive: Mutex<Archive>,
}

impl Recorder {
    /// Creates a recorder. Without `engine_socket`, no containers are measured. Disk usage refers to the filesystem of
    /// `data_directory`.
    pub fn new(engine_socket: Option<PathBuf>, data_directory: PathBuf) -> Self {
        Self::of(engine_socket.map(Engine::new), data_directory)
    }

    /// Creates a recorder inside the engine's process. It lists the containers again only when `revision` has changed.
    pub fn in_engine(
        socket: Option<PathBuf>,
        data_directory: PathBuf,
        revision: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self::of(socket.map(|socket| Engine::new(socket).with_revision(revision)), data_directory)
    }

    fn of(engine: Option<Engine>, data_directory: PathBuf) -> Self {
        let epoch = Instant::now() + START_DELAY;
        Self { inner: Arc::new(Inner { engine, data_directory, epoch, archive: Mutex::default() }) }
    }

    /// Records samples until the future is cancelled.
    pub async fn run(self) {
        // A dedicated thread wakes once per sample, whereas the runtime's timer and thread pool would take seven
        // wake-ups.
        let (_running, cancelled) = mpsc::sync_channel(0);
        let thread = std::thread::Builder::new().name("metrics".into());
        if let Err(error) = thread.spawn(move || self.inner.record_until(&cancelled)) {
            tracing::error!(%error, "could not start recording metrics");
        }
        std::future::pending().await
    }

    /// What [`Recorder::run`] has recorded.
    pub fn history(&self, query: &HistoryQuery) -> History {
        let epoch = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(self.inner.epoch.elapsed());
        lock(&self.inner.archive).history(query, epoch.as_secs())
    }

    /// The present counters in Prometheus' text format.
    pub async fn prometheus(&self) -> String {
        self.blocking(|inner| prometheus::render(&inner.sample())).await
    }

    /// The present counters of a workload's instances on this machine.
    pub async fn readings(&self, probe: Probe) -> Vec<Reading> {
        self.blocking(move |inner| readings::take(&inner.containers(), &probe)).await
    }

    async fn blocking<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> T + Send + 'static,
    ) -> T {
        let inner = Arc::clone(&self.inner);
        tokio::task::spawn_blocking(move || work(&inner)).await.unwrap_or_default()
    }
}

impl Inner {
    fn record_until(&self, cancelled: &mpsc::Receiver<()>) {
        let mut due = self.epoch;
        while cancelled.recv_timeout(due.saturating_duration_since(Instant::now()))
            == Err(RecvTimeoutError::Timeout)
        {
            let second = self.epoch.elapsed().as_secs();
            let sample = self.sample();
            lock(&self.archive).record(second, sample);
            due = self.epoch + Duration::from_secs((second + 1).next_multiple_of(archive::SAMPLE_SECONDS));
        }
    }

    fn containers(&self) -> Vec<containers::Container> {
        self.engine.as_ref().map(Engine::containers).unwrap_or_default()
    }

    fn sample(&self) -> Sample {
        Sample::take(&self.containers(), &self.data_directory)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
