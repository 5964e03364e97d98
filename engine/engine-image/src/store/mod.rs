//! The image store, which consists of files in the data root and an in-memory index of them.
//!
//! ```text
//! format             the version of this layout
//! blobs/HEX          compressed layers, as received from a registry or archive; a push sends the same bytes
//! l/NAME/            layers unpacked for overlayfs; NAME is short because the mount options must fit in one page
//! layers/HEX.json    a layer's metadata; HEX is the digest of its uncompressed tar
//! layers/HEX.split   the layer's tar without the file contents, if no blob is stored (see `archive::split`)
//! images/HEX.json    an image's configuration, byte for byte
//! images/HEX.meta    the image's local metadata
//! references.json    maps names and digests to images
//! pulled.json        maps the digest of a manifest or index, together with a platform, to an image
//! pinned/HEX         marks a layer that the build cache retains
//! rw/ID/             a container's writable layer
//! unsynced/HEX       marks a layer that is not yet synced to disk, which a power failure could corrupt
//! tmp/               work in progress; emptied at startup, so that a killed process leaves no partial image
//! ```
//!
//! Every change is written to disk before the index is updated, and images are written last. The leftovers of an
//! interrupted operation are unreachable, and are removed at the next start. Calls block on the disk, so use a blocking
//! thread. Only one process may use a root.
//!
//! Pull, load, import and commit return after their data is synced. The steps of a build share one background sync.

mod blobs;
mod catalog;
mod collect;
mod images;
mod layers;
mod lookup;
mod pins;
mod platforms;
mod pulled;
mod read_ahead;
mod recover;
mod references;
mod remove;
mod shared_size;
mod unpack;
mod writable;
mod writeback;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub use blobs::BlobInfo;
pub(crate) use blobs::BlobWriter;
pub use catalog::Lease;
pub use images::{HistoryLine, Image};
pub use layers::{Layer, LayerHold};
pub(crate) use layers::{LayerFacts, LayerWriter};
pub use remove::{Removed, Usage, UsedBy, chain_ids};
pub use writable::{Change, ChangeKind, Writable};

use crate::digest::{DiffId, Digest, ImageId};
use crate::error::{ImageError, Result};
use crate::format::IMAGE_STORE;
use crate::reference::Reference;

/// The image store. Clones are cheap and share their state.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
    /// The number of the [`Lease`] that this handle belongs to.
    lease: Option<u64>,
}

struct Inner {
    root: PathBuf,
    /// The editor lock and the leases. Lock this before the index.
    catalog: catalog::Catalog,
    /// A lock held while a layer's files are moved into place, because layers with equal content have equal file names.
    publishing: Mutex<()>,
    index: Mutex<Index>,
    next_name: AtomicU64,
    next_temporary: AtomicU64,
    /// The number of writable layers that are being created.
    creating: AtomicU64,
    syncer: layers::Syncer,
    writeback: writeback::Writeback,
}

#[derive(Default)]
struct Index {
    images: HashMap<ImageId, Arc<Image>>,
    references: BTreeMap<Reference, ImageId>,
    pulled: pulled::Pulled,
    layers: HashMap<DiffId, Arc<Layer>>,
    /// The number of holds on each layer, from operations such as running pulls and builds.
    holds: HashMap<DiffId, usize>,
    pins: HashSet<DiffId>,
    writables: HashMap<String, Arc<Writable>>,
    /// The init layers (directories of mount points) created since startup, keyed by the stack of layers that each
    /// belongs to.
    inits: HashMap<Vec<DiffId>, String>,
}

impl Store {
    /// Opens or makes the store below `root`, and clears away what an interrupted process left.
    pub fn open(root: &Path) -> Result<Self> {
        IMAGE_STORE.check(root)?;
        for directory in ["blobs", "l", "layers", "images", "rw", "unsynced"] {
            let path = root.join(directory);
            // Layers hold setuid programs: other users of the host must not get at them.
            let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
            made.map_err(ImageError::file("create", &path))?;
        }
        IMAGE_STORE.stamp(root);
        recover::empty_temporary(root)?;
        let (index, next_name) = recover::read_index(root)?;
        let inner = Inner {
            root: root.to_owned(),
            catalog: catalog::Catalog::default(),
            publishing: Mutex::default(),
            index: Mutex::new(index),
            next_name: AtomicU64::new(next_name),
            next_temporary: AtomicU64::new(0),
            creating: AtomicU64::new(0),
            syncer: layers::Syncer::default(),
            writeback: writeback::Writeback::default(),
        };
        let store = Self { inner: Arc::new(inner), lease: None };
        store.collect();
        store.sync_later();
        Ok(store)
    }

    pub fn root(&self) -> &Path {
        &self.inner.root
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.inner.index.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn path(&self, directory: &str, name: &str) -> PathBuf {
        self.inner.root.join(directory).join(name)
    }

    /// Returns an unused path in `tmp/`. The caller creates the file or directory, which does not survive a restart.
    pub(crate) fn temporary(&self) -> PathBuf {
        let number = self.inner.next_temporary.fetch_add(1, Ordering::Relaxed);
        self.path("tmp", &number.to_string())
    }

    /// Returns the path of `tmp/`.
    pub(crate) fn temporary_directory(&self) -> PathBuf {
        self.inner.root.join("tmp")
    }

    /// Returns the path of a stored blob.
    pub(crate) fn blob_path(&self, blob: &Digest) -> PathBuf {
        self.blob_file(blob)
    }

    fn layer_file(&self, layer: &DiffId, extension: &str) -> PathBuf {
        self.path("layers", &format!("{}.{extension}", layer.hex()))
    }

    fn blob_file(&self, blob: &Digest) -> PathBuf {
        self.path("blobs", &blob.hex())
    }
}

#[cfg(test)]
mod tests;
