//! The file trees that steps read: directories from a client, and stacks of layers.

use std::io::{self, BufRead};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;

use engine_image::{DiffId, Digest, LayerHold, Store, overlay};

use super::{Checksums, SolveError};
use crate::context::Context;
use crate::files::{self, Scratch};
use crate::plan::op::digest_of;

#[derive(Clone)]
pub(crate) enum Tree {
    Directory(Directory),
    Layers(Snapshot),
}

impl Tree {
    /// Opens the tree's root, read-only.
    pub(super) fn open(&self, store: &Store) -> Result<View, String> {
        match self {
            Self::Directory(directory) => View::of_directory(&directory.held.path, None),
            Self::Layers(snapshot) => snapshot.open(store),
        }
    }

    /// Returns the tree as a list of overlayfs lower directories.
    pub(super) fn lowers(&self, store: &Store) -> Vec<PathBuf> {
        match self {
            Self::Directory(directory) => vec![directory.held.path.clone()],
            Self::Layers(snapshot) => snapshot.lowers(store),
        }
    }
}

/// An open tree.
pub(super) struct View {
    pub root: OwnedFd,
    _empty: Option<Scratch>,
}

impl View {
    fn of_directory(path: &std::path::Path, empty: Option<Scratch>) -> Result<Self, String> {
        let root = overlay::open_directory(path)
            .map_err(|error| format!("could not open {}: {error}", path.display()))?;
        Ok(Self { root, _empty: empty })
    }
}

/// A local directory whose files do not change while a clone of this value exists.
#[derive(Clone)]
pub struct Directory {
    held: Arc<Held>,
}

struct Held {
    path: PathBuf,
    checksums: Arc<Checksums>,
    /// Whether the client sent a Dockerfile instead of an archive. The file is stored as `Dockerfile`.
    is_lone_dockerfile: bool,
    _guard: Box<dyn Send + Sync>,
}

impl Directory {
    /// Wraps an existing directory. `guard` is dropped with the last clone.
    pub fn new(
        path: PathBuf,
        checksums: Arc<Checksums>,
        guard: impl Send + Sync + 'static,
    ) -> io::Result<Self> {
        let path = path.canonicalize()?;
        Ok(Self {
            held: Arc::new(Held { path, checksums, is_lone_dockerfile: false, _guard: Box::new(guard) }),
        })
    }

    /// Unpacks a build context, which is a tar archive (possibly compressed) or a single Dockerfile. This call blocks.
    pub fn unpack(store: &Store, stream: impl BufRead + Send) -> Result<Self, SolveError> {
        let context = Context::receive(store, stream).map_err(|error| error.to_string())?;
        Ok(Self::of_context(Arc::new(context)))
    }

    pub(crate) fn of_context(context: Arc<Context>) -> Self {
        let path = context.path().to_owned();
        let is_lone_dockerfile = context.is_lone_dockerfile();
        Self {
            held: Arc::new(Held {
                path,
                checksums: Arc::default(),
                is_lone_dockerfile,
                _guard: Box::new(context),
            }),
        }
    }

    pub(super) fn of_scratch(scratch: Scratch) -> Self {
        let path = scratch.path.clone();
        Self {
            held: Arc::new(Held {
                path,
                checksums: Arc::default(),
                is_lone_dockerfile: false,
                _guard: Box::new(scratch),
            }),
        }
    }

    /// Returns a subdirectory. Symbolic links cannot escape this directory.
    pub(super) fn subdirectory(&self, path: &str) -> io::Result<Self> {
        let root = overlay::open_directory(self.path())?;
        let path = self.path().join(files::resolve(root.as_fd(), path.as_ref())?);
        overlay::open_directory(&path)?;
        Self::new(path, Arc::default(), self.clone())
    }

    pub(crate) fn path(&self) -> &std::path::Path {
        &self.held.path
    }

    pub(super) fn checksums(&self) -> &Checksums {
        &self.held.checksums
    }

    pub(super) fn is_lone_dockerfile(&self) -> bool {
        self.held.is_lone_dockerfile
    }
}

/// A stack of layers, which stay in the store while a clone of this value lives.
#[derive(Clone)]
pub(crate) struct Snapshot {
    /// A digest that covers the layers and also the particular run of each step that created them. Running a step again
    /// therefore invalidates all later steps, even if the step produced the same files.
    pub(super) key: Digest,
    /// The layers, lowest first.
    layers: Vec<Arc<LayerHold>>,
}

impl Snapshot {
    /// Creates a snapshot from the layers of an image. `scratch` has no layers.
    pub(crate) fn of(store: &Store, layers: &[DiffId]) -> Result<Self, String> {
        let hold =
            |id| store.hold_layer(id).map(Arc::new).ok_or_else(|| format!("the layer {id} has been removed"));
        Ok(Self { key: digest_of(&layers), layers: layers.iter().map(hold).collect::<Result<_, _>>()? })
    }

    /// Returns this snapshot with a step's layer on top. `created` is the layer's creation time in nanoseconds.
    pub(super) fn with(&self, layer: LayerHold, created: u64) -> Self {
        let key = digest_of(&(self.key, layer.diff_id(), created));
        Self { key, layers: self.layers.iter().cloned().chain([Arc::new(layer)]).collect() }
    }

    pub(super) fn diff_ids(&self) -> Vec<DiffId> {
        self.layers.iter().map(|layer| *layer.diff_id()).collect()
    }

    /// Returns the layer directories, topmost first. A repeated layer appears once, because overlayfs rejects
    /// duplicates and the upper copy hides the lower.
    pub(super) fn lowers(&self, store: &Store) -> Vec<PathBuf> {
        let mut seen = std::collections::HashSet::new();
        let distinct = self.layers.iter().rev().filter(|layer| seen.insert(*layer.diff_id()));
        distinct.map(|layer| store.layer_dir(layer.layer())).collect()
    }

    pub(super) fn open(&self, store: &Store) -> Result<View, String> {
        if self.layers.is_empty() {
            let empty =
                Scratch::new(store).map_err(|error| format!("could not create a directory: {error}"))?;
            return View::of_directory(&empty.path.clone(), Some(empty));
        }
        let root = store.view_image(&self.lowers(store)).map_err(|error| error.report())?;
        Ok(View { root, _empty: None })
    }
}
