//! Layers that stay although no image has them, also over a restart: those of the build cache.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use super::{LayerHold, Store, recover};
use crate::digest::{DiffId, Digest};
use crate::error::{ImageError, Result};
use crate::files;

const DIRECTORY: &str = "pinned";

impl Store {
    /// Keeps a layer until it is unpinned, however often it was pinned. A power cut may undo it.
    pub fn pin_layer(&self, layer: &LayerHold) -> Result<()> {
        let mut index = self.index();
        if !index.pins.contains(layer.diff_id()) {
            let path = self.path(DIRECTORY, &layer.diff_id().hex());
            let made = fs::create_dir_all(self.root().join(DIRECTORY)).and_then(|()| fs::File::create(&path));
            made.map_err(ImageError::file("create", path))?;
            index.pins.insert(*layer.diff_id());
        }
        drop(index);
        self.sync_later();
        Ok(())
    }

    /// Removes these layers too, unless something else needs them.
    pub fn unpin_layers(&self, layers: &[DiffId]) {
        let mut index = self.index();
        for layer in layers.iter().filter(|layer| index.pins.remove(layer)) {
            if let Err(error) = files::remove_if_there(&self.path(DIRECTORY, &layer.hex())) {
                tracing::warn!(%layer, %error, "could not unpin a layer");
            }
        }
        drop(index);
        self.collect_layers(layers);
    }

    /// In no particular order; a layer that a power cut has damaged is listed although it is gone.
    pub fn pinned_layers(&self) -> Vec<DiffId> {
        self.index().pins.iter().copied().collect()
    }
}

pub(super) fn read(root: &Path) -> HashSet<DiffId> {
    let names = recover::list(&root.join(DIRECTORY)).unwrap_or_default();
    names.iter().filter_map(|name| Digest::from_hex(name).ok()).collect()
}
