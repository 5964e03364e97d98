//! The table of running transfers, which all pulls, builds, pods and pushes of an engine share.
//!
//! A download is a shared future that is polled by every pull that needs its layer. The download therefore needs no
//! task of its own, and lives until the last of those pulls ends. Uploads of the same layer to one registry are
//! serialised, so that later pushes find the layer already there.

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use tokio::sync::{OwnedMutexGuard, Semaphore, SemaphorePermit};

use super::retry::is_transient;
use super::{RegistryConfig, registry_error};
use crate::digest::{DiffId, Digest};
use crate::error::{ImageError, Result};
use crate::event::{Event, Sink};
use crate::store::LayerHold;

/// The interval at which a queued transfer repeats its "Waiting" status. The status must be repeated because the swarm
/// agent cancels a pull that is silent for five minutes.
const WAITING_INTERVAL: Duration = Duration::from_secs(60);

/// A callback that starts a download, which reports its progress to the given sink.
type Start<'a> = dyn Fn(Arc<dyn Sink>) -> BoxFuture<'static, Result<LayerHold>> + Sync + 'a;
type Work = BoxFuture<'static, Result<Arc<LayerHold>, Arc<ImageError>>>;
type Turn = tokio::sync::Mutex<()>;

pub(super) struct Transfers {
    downloads: Mutex<HashMap<DownloadKey, Running>>,
    download_slots: Semaphore,
    /// The locks that serialise uploads, by registry and layer.
    uploads: Mutex<HashMap<(String, DiffId), Weak<Turn>>>,
    upload_slots: Semaphore,
}

/// The key under which identical downloads are shared.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct DownloadKey {
    pub store: PathBuf,
    pub blob: Digest,
    pub layer: DiffId,
}

struct Running {
    work: WeakShared<Work>,
    endpoint: String,
    watchers: Arc<Watchers>,
}

/// Identifies who started a shared download: the waiting pull itself, or another pull from the same or a different
/// endpoint.
enum Starter {
    ThisPull,
    SameEndpoint,
    OtherEndpoint,
}

/// Keeps a pull's progress sink registered while the pull waits for a download.
struct Watcher {
    sink: Arc<dyn Sink>,
}

struct Watchers {
    list: Mutex<Vec<Weak<Watcher>>>,
}

impl Sink for Watchers {
    fn event(&self, event: Event) {
        let present: Vec<_> = lock(&self.list).iter().filter_map(Weak::upgrade).collect();
        for watcher in present {
            watcher.sink.event(event.clone());
        }
    }
}

impl Transfers {
    pub(super) fn new(config: &RegistryConfig) -> Self {
        let slots = |count: usize| Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS));
        Self {
            downloads: Mutex::default(),
            download_slots: slots(config.downloads),
            uploads: Mutex::default(),
            upload_slots: slots(config.uploads),
        }
    }

    /// Joins the running download of a layer, or begins a download with `start`. If a joined download fails because of
    /// the other pull's credentials, repository or registry, this pull starts its own download.
    pub(super) async fn download(
        &self,
        key: &DownloadKey,
        endpoint: &str,
        sink: &Arc<dyn Sink>,
        start: &Start<'_>,
    ) -> Result<Arc<LayerHold>> {
        let watcher = Arc::new(Watcher { sink: sink.clone() });
        loop {
            let (work, starter) = self.join_or_start(key, endpoint, Arc::downgrade(&watcher), start);
            let error = match work.await {
                Ok(hold) => return Ok(hold),
                Err(error) => error,
            };
            let is_final = match starter {
                Starter::ThisPull => true,
                Starter::SameEndpoint => is_transient(&error),
                Starter::OtherEndpoint => false,
            };
            if is_final {
                let copy = |shared: Arc<ImageError>| registry_error(shared.report(), shared.status());
                return Err(Arc::try_unwrap(error).unwrap_or_else(copy));
            }
        }
    }

    fn join_or_start(
        &self,
        key: &DownloadKey,
        endpoint: &str,
        watcher: Weak<Watcher>,
        start: &Start<'_>,
    ) -> (Shared<Work>, Starter) {
        let mut downloads = lock(&self.downloads);
        downloads.retain(|_, running| running.work.upgrade().is_some_and(|work| work.peek().is_none()));
        if let Some(running) = downloads.get(key)
            && let Some(work) = running.work.upgrade()
        {
            lock(&running.watchers.list).push(watcher);
            let starter =
                if running.endpoint == endpoint { Starter::SameEndpoint } else { Starter::OtherEndpoint };
            return (work, starter);
        }
        let watchers = Arc::new(Watchers { list: Mutex::new(vec![watcher]) });
        let work = start(watchers.clone()).map(|done| done.map(Arc::new).map_err(Arc::new)).boxed().shared();
        let weak = work.downgrade().expect("it has not been polled");
        downloads.insert(key.clone(), Running { work: weak, endpoint: endpoint.to_owned(), watchers });
        (work, Starter::ThisPull)
    }

    /// Waits for one of the `--max-concurrent-downloads` slots.
    pub(super) async fn download_slot(&self, blob: &Digest, sink: &dyn Sink) -> SemaphorePermit<'_> {
        wait(self.download_slots.acquire(), blob, sink).await.expect("it is never closed")
    }

    /// Waits until no other push is sending this layer to this registry, and then for one of the
    /// `--max-concurrent-uploads` slots.
    pub(super) async fn upload_slot(
        &self,
        domain: &str,
        layer: &DiffId,
        sink: &dyn Sink,
    ) -> (OwnedMutexGuard<()>, SemaphorePermit<'_>) {
        let both = async {
            let turn = self.turn(domain, layer).lock_owned().await;
            (turn, self.upload_slots.acquire().await.expect("it is never closed"))
        };
        wait(both, layer, sink).await
    }

    fn turn(&self, domain: &str, layer: &DiffId) -> Arc<Turn> {
        let mut uploads = lock(&self.uploads);
        uploads.retain(|_, turn| turn.strong_count() > 0);
        let entry = uploads.entry((domain.to_owned(), *layer)).or_default();
        let turn = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&turn);
        turn
    }
}

/// Waits for a transfer slot. If the slot is not free immediately, periodically reports the layer's status as
/// "Waiting".
async fn wait<T>(slot: impl Future<Output = T>, layer: &Digest, sink: &dyn Sink) -> T {
    let mut slot = pin!(slot);
    let mut silence = Duration::ZERO;
    loop {
        if let Ok(slot) = tokio::time::timeout(silence, &mut slot).await {
            return slot;
        }
        sink.event(Event::layer(layer.short(), "Waiting"));
        silence = WAITING_INTERVAL;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
