//! Stores unpacked layers. Each layer is built in `tmp/` and then renamed to its final path. Code that uses a layer
//! holds a guard, which keeps the layer in the store.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use super::{BlobInfo, BlobWriter, Store};
use crate::digest::DiffId;
use crate::error::{ImageError, Result};
use crate::files;

/// One unpacked layer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Layer {
    pub diff_id: DiffId,
    /// The name of the layer's directory below `l/`.
    pub name: String,
    /// The size of the layer's files in bytes, as `docker images` counts it.
    pub size: u64,
    /// The size of the layer's uncompressed tar in bytes.
    pub tar_size: u64,
    /// The compressed blob that the layer came from, if it is kept in `blobs/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blob: Option<BlobInfo>,
    /// The compressed blob that a push created. Its bytes are regenerated when needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pushed: Option<BlobInfo>,
    /// The canonical names of the repositories known to hold `blob` or `pushed`. They are candidates for a
    /// cross-repository mount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seen_in: Vec<String>,
}

/// The directory of a layer that is being created. Dropping the writer before it finishes deletes the directory.
pub(crate) struct LayerWriter {
    store: Store,
    path: Option<PathBuf>,
}

/// Keeps a layer from being collected while something is built on it.
pub struct LayerHold {
    store: Store,
    layer: Arc<Layer>,
}

/// The metadata of a finished layer.
pub(crate) struct LayerFacts {
    pub diff_id: DiffId,
    pub size: u64,
    pub tar_size: u64,
    pub blob: Option<(BlobWriter, String)>,
    /// The encoded tar-split metadata, which is required if there is no blob.
    pub split: Option<Vec<u8>>,
}

impl Store {
    /// A new empty layer directory.
    pub(crate) fn new_layer(&self) -> Result<LayerWriter> {
        let path = self.temporary();
        fs::create_dir(&path).map_err(ImageError::file("create", &path))?;
        Ok(LayerWriter { store: self.clone(), path: Some(path) })
    }

    /// Starts a layer from an existing directory, such as a build step's upper directory.
    pub(crate) fn adopt_layer(&self, directory: PathBuf) -> LayerWriter {
        LayerWriter { store: self.clone(), path: Some(directory) }
    }

    /// Holds a layer, or returns `None` if it is not in the store.
    pub fn hold_layer(&self, diff_id: &DiffId) -> Option<LayerHold> {
        let mut index = self.index();
        let layer = index.layers.get(diff_id)?.clone();
        *index.holds.entry(*diff_id).or_default() += 1;
        drop(index);
        Some(LayerHold { store: self.clone(), layer })
    }

    pub fn layer(&self, diff_id: &DiffId) -> Option<Arc<Layer>> {
        self.index().layers.get(diff_id).cloned()
    }

    /// Directory of an unpacked layer.
    pub fn layer_dir(&self, layer: &Layer) -> PathBuf {
        self.path("l", &layer.name)
    }

    /// Updates a layer's metadata, for example after a push.
    pub(crate) fn update_layer(&self, diff_id: &DiffId, change: impl FnOnce(&mut Layer)) -> Result<()> {
        let mut index = self.index();
        let Some(old) = index.layers.get(diff_id) else { return Ok(()) };
        let mut layer = Layer::clone(old);
        change(&mut layer);
        if layer != **old {
            self.write_layer_record(&layer)?;
            index.layers.insert(*diff_id, Arc::new(layer));
        }
        Ok(())
    }

    fn write_layer_record(&self, layer: &Layer) -> Result<()> {
        let path = self.layer_file(&layer.diff_id, "json");
        let bytes = serde_json::to_vec(layer).expect("a layer is a plain value");
        files::replace_lazily(&path, &bytes).map_err(ImageError::file("write", path))
    }

    pub(super) fn next_layer_name(&self) -> String {
        base36(self.inner.next_name.fetch_add(1, Ordering::Relaxed))
    }
}

impl LayerWriter {
    /// The directory to fill.
    pub(crate) fn path(&self) -> &Path {
        self.path.as_deref().expect("a layer writer has its directory until it is finished")
    }

    /// Returns the directory and passes its ownership to the caller.
    pub(crate) fn into_path(mut self) -> PathBuf {
        self.path.take().expect("a layer writer has its directory until it is finished")
    }

    /// Moves the layer into the store. If a layer with the same content exists, that layer is used instead.
    pub(crate) fn finish(mut self, facts: LayerFacts) -> Result<LayerHold> {
        let store = self.store.clone();
        let _publishing = store.inner.publishing.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(hold) = store.hold_layer(&facts.diff_id) {
            return Ok(hold);
        }
        let marker = store.path("unsynced", &facts.diff_id.hex());
        fs::write(&marker, boot_id()).map_err(ImageError::file("write", marker))?;
        if let Some(split) = &facts.split {
            let path = store.layer_file(&facts.diff_id, "split");
            files::replace_lazily(&path, split).map_err(ImageError::file("write", path))?;
        }
        let blob = match facts.blob {
            Some((writer, media_type)) => {
                let size = writer.size();
                Some(BlobInfo { digest: writer.keep(&store)?, size, media_type })
            }
            None => None,
        };
        let layer = Layer {
            diff_id: facts.diff_id,
            name: store.next_layer_name(),
            size: facts.size,
            tar_size: facts.tar_size,
            blob,
            pushed: None,
            seen_in: Vec::new(),
        };
        let destination = store.layer_dir(&layer);
        fs::rename(self.path(), &destination).map_err(ImageError::file("keep", &destination))?;
        self.path = None;
        store.write_layer_record(&layer)?;
        Ok(store.publish(layer))
    }
}

impl Store {
    /// Adds a layer to the index. The layer's files must already be at their final paths.
    fn publish(&self, layer: Layer) -> LayerHold {
        let mut index = self.index();
        *index.holds.entry(layer.diff_id).or_default() += 1;
        let layer = Arc::new(layer);
        index.layers.insert(layer.diff_id, layer.clone());
        LayerHold { store: self.clone(), layer }
    }

    /// Renames a directory on the store's file system out of the way, and deletes it in the background.
    pub fn discard(&self, directory: &Path) {
        let aside = self.temporary();
        if let Err(error) = fs::rename(directory, &aside) {
            if error.kind() != std::io::ErrorKind::NotFound {
                tracing::warn!(directory = %directory.display(), %error, "could not remove a directory");
            }
            return;
        }
        remove_in_background(aside);
    }
}

/// Deletes a tree on a new thread, or on the current thread if spawning fails.
pub(super) fn remove_in_background(directory: PathBuf) {
    let remove = move |directory: &Path| {
        if let Err(error) = crate::dirfd::remove_tree(directory) {
            tracing::warn!(directory = %directory.display(), %error, "could not delete a directory");
        }
    };
    let again = directory.clone();
    let thread = std::thread::Builder::new().name("image-remove".into()).spawn(move || remove(&directory));
    if thread.is_err() {
        remove(&again);
    }
}

impl Drop for LayerWriter {
    fn drop(&mut self) {
        if let Some(path) = self.path.take() {
            remove_in_background(path);
        }
    }
}

impl LayerHold {
    pub fn layer(&self) -> &Arc<Layer> {
        &self.layer
    }

    pub fn diff_id(&self) -> &DiffId {
        &self.layer.diff_id
    }
}

impl Drop for LayerHold {
    fn drop(&mut self) {
        let mut index = self.store.index();
        let Some(count) = index.holds.get_mut(&self.layer.diff_id) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        index.holds.remove(&self.layer.diff_id);
        drop(index);
        self.store.collect_layers(&[self.layer.diff_id]);
    }
}

const SYNC_DELAY: std::time::Duration = std::time::Duration::from_millis(700);

/// Syncs layers in the background, one sync at a time. After each sync, it removes the `unsynced` markers of the layers
/// that the sync covered.
#[derive(Default)]
pub(super) struct Syncer {
    running: AtomicBool,
    again: AtomicBool,
}

impl Store {
    /// Schedules the layers written so far to be made durable, without waiting for it.
    pub(crate) fn sync_later(&self) {
        let syncer = &self.inner.syncer;
        syncer.again.store(true, Ordering::SeqCst);
        if syncer.running.swap(true, Ordering::SeqCst) {
            return;
        }
        let store = self.clone();
        let spawned = std::thread::Builder::new().name("image-sync".into()).spawn(move || store.sync_loop());
        if spawned.is_err() {
            self.inner.syncer.running.store(false, Ordering::SeqCst);
        }
    }

    fn sync_loop(&self) {
        let syncer = &self.inner.syncer;
        loop {
            while syncer.again.load(Ordering::SeqCst) {
                // Build steps finish in quick succession, so wait briefly to cover several with one sync.
                std::thread::sleep(SYNC_DELAY);
                syncer.again.store(false, Ordering::SeqCst);
                if let Err(error) = self.sync_now() {
                    tracing::warn!(error = %error.report(), "could not sync the image store");
                }
            }
            syncer.running.store(false, Ordering::SeqCst);
            // Check again, or a request that arrived just before `running` was cleared would be lost.
            if !syncer.again.load(Ordering::SeqCst) || syncer.running.swap(true, Ordering::SeqCst) {
                return;
            }
        }
    }

    /// Waits until the layers are synced to disk. Call this before acknowledging anything that relies on them. After
    /// `limit`, this returns and the sync continues in the background.
    pub fn settle(&self, layers: &[DiffId], limit: std::time::Duration) {
        if !layers.iter().any(|diff_id| self.path("unsynced", &diff_id.hex()).exists()) {
            return;
        }
        let (done, synced) = std::sync::mpsc::channel();
        let store = self.clone();
        let sync = move || {
            if let Err(error) = store.sync_now() {
                tracing::warn!(error = %error.report(), "could not sync the image store");
            }
            // The caller may have stopped waiting.
            let _ = done.send(());
        };
        if std::thread::Builder::new().name("image-settle".into()).spawn(sync).is_ok() {
            // Return whether or not the sync finishes in time.
            let _ = synced.recv_timeout(limit);
        }
    }

    /// Makes everything written so far durable.
    pub fn sync_now(&self) -> Result<()> {
        let directory = self.inner.root.join("unsynced");
        let markers: Vec<PathBuf> = fs::read_dir(&directory)
            .map_err(ImageError::file("read", &directory))?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .collect();
        if markers.is_empty() {
            return Ok(());
        }
        let root = fs::File::open(&self.inner.root).map_err(ImageError::file("open", &self.inner.root))?;
        let synced = rustix::fs::syncfs(&root).map_err(std::io::Error::from);
        synced.and(self.inner.writeback.finish()).map_err(ImageError::file("sync", &self.inner.root))?;
        for marker in markers {
            files::remove_if_there(&marker).map_err(ImageError::file("remove", marker))?;
        }
        // Sync the removals. If a marker reappeared after a power cut, its layer would be dropped as damaged.
        sync_path(&directory)
    }

    /// Syncs an image to disk, so that it survives a power cut and can be acknowledged. Image names are synced
    /// separately, when they are set.
    pub fn sync_image(&self, id: &crate::ImageId) -> Result<()> {
        self.sync_now()?;
        // `sync_now` does nothing without markers. That happens if the image added no layer, or if another thread has
        // just removed the markers.
        let config = self.path("images", &format!("{}.json", id.hex()));
        [config, self.path("images", ""), self.path("unsynced", "")]
            .iter()
            .try_for_each(|path| sync_path(path))
    }
}

/// Returns the kernel's boot ID, which is recorded in `unsynced` markers. A marker from another boot means that the
/// power failed before its layer was synced.
pub(super) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|id| id.trim().to_owned()).unwrap_or_default()
}

pub(super) fn base36(mut number: u64) -> String {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut text = Vec::new();
    loop {
        text.push(DIGITS[(number % 36) as usize]);
        number /= 36;
        if number == 0 {
            break;
        }
    }
    text.reverse();
    String::from_utf8(text).expect("base 36 is ASCII")
}

fn sync_path(path: &Path) -> Result<()> {
    fs::File::open(path).and_then(|file| file.sync_all()).map_err(ImageError::file("sync", path))
}
