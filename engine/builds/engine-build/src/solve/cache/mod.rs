//! The build cache, which stores the layer of each step under the step's key, and the directories of cache mounts.
//!
//! ```text
//! steps/KEY.json     a step's layer, which is pinned in the image store; the file's mtime is its last use
//! mounts/ID/         a cache mount: `record.json` and `data/`
//! mount-points/      the bottom layer of every step's container
//! ```
//!
//! The cache is never synced to disk, so any part of it may be lost. A record is dropped if it cannot be read or its
//! layer is missing.
//!
//! A step's key covers its operation, the content that it reads, and the particular run of the preceding step. An
//! inline cache needs a second key, because a pushed image lacks the layers of the other stages. The second key covers
//! those stages' definitions instead of their files, so it can be computed without running them.

mod directories;
mod policy;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, SystemTime};

pub(super) use directories::CacheMount;
use directories::MountRecord;
use engine_image::{DiffId, Digest, LayerHold, Store};
pub use policy::{CacheRecord, Space};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;

/// The maximum number of digests of layer files that are cached in memory.
const MAX_DIGESTS: usize = 4096;
/// The delay before garbage collection, so that one collection covers steps that end in quick succession.
const COLLECTION_DELAY: Duration = Duration::from_secs(1);

/// One engine's build cache. It is read from the disk when it is first used.
pub struct Cache {
    store: Store,
    directory: PathBuf,
    limit: Option<Space>,
    records: OnceLock<Mutex<Records>>,
    locks: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    digests: Mutex<HashMap<Digest, Digest>>,
    has_mount_points: AtomicBool,
    is_collecting: AtomicBool,
}

#[derive(Default)]
struct Records {
    steps: HashMap<Digest, StepRecord>,
    mounts: HashMap<Digest, MountRecord>,
}

#[derive(Serialize, Deserialize)]
struct StepRecord {
    layer: DiffId,
    created: u64,
    description: String,
    #[serde(skip)]
    usage: Usage,
}

#[derive(Default)]
struct Usage {
    last: u64,
    /// The number of uses since the engine started.
    count: u64,
    users: Lease,
}

/// A token that marks a cache record as in use. The record stays in use while a clone of the token exists outside the
/// cache.
pub(super) type Lease = Arc<()>;

/// A step's result.
pub(super) struct Cached {
    pub layer: LayerHold,
    /// The creation time, in nanoseconds since 1970.
    pub created: u64,
}

impl Cache {
    /// Creates a cache in `directory`, which must be on the store's file system. If `limit` is `None`, the cache is
    /// never garbage-collected. If it is `Some(Space::default())`, the size limit depends on the size of the disk.
    pub fn new(store: Store, directory: PathBuf, limit: Option<Space>) -> Self {
        Self {
            store,
            directory,
            limit,
            records: OnceLock::new(),
            locks: Mutex::default(),
            digests: Mutex::default(),
            has_mount_points: AtomicBool::new(false),
            is_collecting: AtomicBool::new(false),
        }
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Reads the records, so that later calls do not block for long.
    pub(super) fn load(&self) {
        drop(self.records());
    }

    /// Waits until no other build holds this key.
    pub(super) async fn lock(&self, key: Digest) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    /// Looks up a step's result, ignoring a result created before `oldest`. Records `used` as the time of last use. All
    /// steps of a build pass the same `used`.
    pub(super) fn get(&self, key: &Digest, oldest: u64, used: u64) -> Option<(Cached, Lease)> {
        let mut records = self.records();
        let record = records.steps.get_mut(key).filter(|record| record.created >= oldest)?;
        let cached = Cached { layer: self.store.hold_layer(&record.layer)?, created: record.created };
        Some((cached, record.usage.begin(&self.step_file(key), used)))
    }

    pub(super) fn put(
        &self,
        key: Digest,
        result: &Cached,
        description: &str,
        used: u64,
    ) -> Result<Lease, String> {
        let mut records = self.records();
        let description = description.chars().take(200).collect();
        let mut record = StepRecord {
            layer: *result.layer.diff_id(),
            created: result.created,
            description,
            usage: Usage::default(),
        };
        let path = self.step_file(&key);
        self.store.pin_layer(&result.layer).map_err(|error| error.report())?;
        let written = write_record(&path, &record);
        let lease = record.usage.begin(&path, used);
        // Keep the record in memory even if the write failed, so that its layer is eventually unpinned.
        if let Some(old) = records.steps.insert(key, record) {
            self.unpin_unused(&records, [old.layer]);
        }
        written.map(|()| lease).map_err(|error| format!("could not write {}: {error}", path.display()))
    }

    /// Computes and caches the digest of files in layers. Caching is safe because layers never change.
    pub(super) fn digest_of_layers(
        &self,
        id: Digest,
        compute: impl FnOnce() -> Result<Digest, String>,
    ) -> Result<Digest, String> {
        let digests = || self.digests.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(digest) = digests().get(&id) {
            return Ok(*digest);
        }
        let digest = compute()?;
        let mut digests = digests();
        if digests.len() >= MAX_DIGESTS {
            digests.clear();
        }
        digests.insert(id, digest);
        Ok(digest)
    }

    /// Returns the directory of a layer that provides the runtime's mount points. This layer goes below the image, so
    /// that it hides none of the image's files.
    pub(super) fn mount_points(&self) -> io::Result<PathBuf> {
        let root = self.directory.join("mount-points");
        if !self.has_mount_points.load(Ordering::Acquire) {
            self.load();
            for name in ["dev", "etc", "proc", "sys"] {
                fs::create_dir_all(root.join(name))?;
                rustix::fs::chmod(root.join(name), rustix::fs::Mode::from_raw_mode(0o755))?;
            }
            for name in super::mounts::ENGINE_FILES {
                fs::File::options().create(true).append(true).open(root.join(name))?;
            }
            // Release 0.3.0 created this file as a mount point. Remove it, or steps would mistake it for a file of the
            // image.
            match fs::remove_file(root.join("etc/hostname")) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            self.has_mount_points.store(true, Ordering::Release);
        }
        Ok(root)
    }

    pub(super) fn usage(&self) -> Vec<CacheRecord> {
        self.measure_mounts();
        self.list(&self.records())
    }

    pub(super) fn prune(&self, ids: &BTreeSet<String>) -> Vec<CacheRecord> {
        self.remove(|records| {
            CacheRecord::in_order_of_removal(records).filter(|it| ids.contains(&it.id)).collect()
        })
    }

    pub(super) fn is_short_of_room(&self) -> bool {
        self.disk().is_some_and(|disk| disk.shortage() > 0)
    }

    /// Removes the least recently used records until the cache is within its limits. Blocks.
    pub(super) fn collect(&self) {
        let Some((limit, disk)) = self.limit.zip(self.disk()) else { return };
        let removed = self.remove(|records| policy::collected(records, limit, &disk, SystemTime::now()));
        if !removed.is_empty() {
            let bytes: u64 = removed.iter().map(|record| record.size).sum();
            tracing::info!(records = removed.len(), bytes, "build cache collected");
        }
    }

    pub(super) fn collect_later(self: &Arc<Self>) {
        if self.is_collecting.swap(true, Ordering::SeqCst) {
            return;
        }
        let cache = self.clone();
        let collect = move || {
            std::thread::sleep(COLLECTION_DELAY);
            cache.is_collecting.store(false, Ordering::SeqCst);
            cache.collect();
        };
        if std::thread::Builder::new().name("build-cache".into()).spawn(collect).is_err() {
            self.is_collecting.store(false, Ordering::SeqCst);
        }
    }

    fn remove(&self, choose: impl FnOnce(Vec<CacheRecord>) -> Vec<CacheRecord>) -> Vec<CacheRecord> {
        self.measure_mounts();
        let mut records = self.records();
        let chosen = choose(self.list(&records));
        let ids: HashSet<&str> = chosen.iter().map(|record| record.id.as_str()).collect();
        let mut layers = Vec::new();
        for (key, record) in records.steps.extract_if(|key, _| ids.contains(short_id(key).as_str())) {
            // If the removal fails, the engine's next start drops the record once its layer is missing.
            let _ = fs::remove_file(self.step_file(&key));
            layers.push(record.layer);
        }
        for (key, _) in records.mounts.extract_if(|key, _| ids.contains(short_id(key).as_str())) {
            self.store.discard(&self.mount_directory(&key));
        }
        self.unpin_unused(&records, layers);
        chosen
    }

    fn list(&self, records: &Records) -> Vec<CacheRecord> {
        let images = self.store.images();
        let shared: HashSet<&DiffId> =
            images.iter().flat_map(|image| &image.config.rootfs.diff_ids).collect();
        let steps = records.steps.iter().map(|(key, record)| CacheRecord {
            shared: shared.contains(&record.layer),
            size: self.store.layer(&record.layer).map_or(0, |layer| layer.size),
            ..record.usage.describe(key, &record.description, record.created)
        });
        steps.chain(records.mounts.iter().map(|(key, record)| record.describe(key))).collect()
    }

    fn unpin_unused(&self, records: &Records, layers: impl IntoIterator<Item = DiffId>) {
        let used: HashSet<&DiffId> = records.steps.values().map(|record| &record.layer).collect();
        self.store
            .unpin_layers(&layers.into_iter().filter(|layer| !used.contains(layer)).collect::<Vec<_>>());
    }

    fn disk(&self) -> Option<policy::Disk> {
        let stat = rustix::fs::statvfs(self.store.root()).ok()?;
        Some(policy::Disk { size: stat.f_blocks * stat.f_frsize, free: stat.f_bavail * stat.f_frsize })
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.get_or_init(|| Mutex::new(self.read())).lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> Records {
        // The directory is private because cache mounts may hold setuid programs. If it cannot be created, the first
        // write reports the error.
        let _ =
            std::os::unix::fs::DirBuilderExt::mode(&mut fs::DirBuilder::new(), 0o700).create(&self.directory);
        let mut records = Records { mounts: self.read_mounts(), ..Records::default() };
        for (key, path) in entries(&self.directory.join("steps")) {
            let read = read_record::<StepRecord>(&path)
                .filter(|(record, _)| self.store.layer(&record.layer).is_some());
            match key.zip(read) {
                Some((key, (record, usage))) => {
                    drop(records.steps.insert(key, StepRecord { usage, ..record }))
                }
                None => drop(fs::remove_file(&path)),
            }
        }
        self.unpin_unused(&records, self.store.pinned_layers());
        records
    }

    fn step_file(&self, key: &Digest) -> PathBuf {
        self.directory.join("steps").join(format!("{}.json", key.hex()))
    }
}

impl Usage {
    /// Records a use, both in memory and in the timestamp of the record's file.
    fn begin(&mut self, file: &Path, time: u64) -> Lease {
        self.last = self.last.max(time);
        self.count += 1;
        // A failure only means that the record may be garbage-collected earlier.
        let _ = fs::File::open(file).and_then(|file| file.set_modified(system_time(self.last)));
        self.users.clone()
    }

    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.users) > 1
    }

    fn describe(&self, key: &Digest, description: &str, created: u64) -> CacheRecord {
        CacheRecord {
            in_use: self.is_in_use(),
            last_used: system_time(self.last),
            usage_count: self.count.max(1),
            ..CacheRecord::new(short_id(key), "regular", description.to_owned(), system_time(created))
        }
    }
}

/// Returns the current time in nanoseconds since 1970.
pub(super) fn now() -> u64 {
    nanoseconds(SystemTime::now())
}

fn nanoseconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .ok()
        .and_then(|since| since.as_nanos().try_into().ok())
        .unwrap_or(0)
}

fn system_time(nanoseconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds)
}

/// Shortens a key to the length of BuildKit's IDs, because clients lay out their tables for that length.
fn short_id(key: &Digest) -> String {
    key.hex()[..25].to_owned()
}

/// Lists the entries of a directory, each with the cache key parsed from its file name.
fn entries(directory: &Path) -> Vec<(Option<Digest>, PathBuf)> {
    let key = |path: &Path| Digest::from_hex(path.file_stem()?.to_str()?).ok();
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| (key(&entry.path()), entry.path()))
        .collect()
}

fn read_record<T: serde::de::DeserializeOwned>(path: &Path) -> Option<(T, Usage)> {
    let last = nanoseconds(fs::metadata(path).ok()?.modified().ok()?);
    Some((serde_json::from_slice(&fs::read(path).ok()?).ok()?, Usage { last, ..Usage::default() }))
}

fn write_record(path: &Path, record: &impl Serialize) -> io::Result<()> {
    // Remove the old file first, because some file systems flush a file to disk when it is truncated and rewritten.
    if fs::remove_file(path).is_err() {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
    }
    fs::write(path, serde_json::to_vec(record)?)
}
