//! Pins the layers of the build cache, so that they are kept without an image, even across restarts.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use super::{LayerHold, Store, recover};
use crate::digest::{DiffId, Digest};
use crate::error::{ImageError, Result};
use crate::files;

const DIRECTORY: &str = "pinned";

impl Store {
    /// Keeps a layer until it is unpinned. Pins are not reference-counted, so one unpin undoes any number of pins. A
    /// power cut may lose a pin.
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

    /// Unpins layers, and removes them unless something else needs them.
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

    /// Lists the pinned layers in no particular order. This may include layers that were lost in a power cut.
    pub fn pinned_layers(&self) -> Vec<DiffId> {
        self.index().pins.iter().copied().collect()
    }
}

pub(super) fn read(root: &Path) -> HashSet<DiffId> {
    let names = recover::list(&root.join(DIRECTORY)).unwrap_or_default();
    names.iter().filter_map(|name| Digest::from_hex(name).ok()).collect()
}
