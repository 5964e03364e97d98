//! Garbage-collects the layers and blobs that no image, writable layer or running operation needs.

use std::collections::HashSet;
use std::fs;

use super::{Index, Store, layers};
use crate::digest::{DiffId, Digest};
use crate::files;

impl Store {
    /// Removes these layers if nothing needs them any more.
    pub(super) fn collect_layers(&self, candidates: &[DiffId]) {
        let mut index = self.index();
        let needed = index.layers_in_use(candidates);
        let gone: Vec<_> = candidates
            .iter()
            .filter(|diff_id| !needed.contains(*diff_id))
            .filter_map(|diff_id| index.layers.remove(diff_id))
            .collect();
        let kept_blobs: HashSet<Digest> = if gone.is_empty() { HashSet::new() } else { index.blobs() };
        // Remove the records and directories while holding the lock, so that a concurrent import of the same layer
        // finds it either complete or absent.
        for layer in gone {
            for extension in ["json", "split"] {
                self.remove_file(&self.layer_file(&layer.diff_id, extension));
            }
            self.remove_file(&self.path("unsynced", &layer.diff_id.hex()));
            if let Some(blob) = &layer.blob
                && !kept_blobs.contains(&blob.digest)
            {
                self.remove_file(&self.blob_file(&blob.digest));
            }
            self.discard(&self.layer_dir(&layer));
        }
    }

    /// Removes all files that are not in the index. An interrupted process may have left these files behind.
    pub(super) fn collect(&self) {
        let everything: Vec<DiffId> = self.index().layers.keys().copied().collect();
        self.collect_layers(&everything);
        let index = self.index();
        let names: HashSet<String> = index.layers.values().map(|layer| layer.name.clone()).collect();
        let inits: HashSet<String> = index.writables.values().map(|writable| writable.init.clone()).collect();
        let records: HashSet<String> = index.layers.keys().map(Digest::hex).collect();
        let blobs: HashSet<String> = index.blobs().iter().map(Digest::hex).collect();
        let images: HashSet<String> = index.images.keys().map(Digest::hex).collect();
        let writables: HashSet<String> = index.writables.keys().cloned().collect();
        drop(index);
        self.sweep("", |_| true);
        self.sweep("l", |name| names.contains(name) || inits.contains(name));
        self.sweep("layers", |name| name.split('.').next().is_some_and(|hex| records.contains(hex)));
        self.sweep("images", |name| name.split('.').next().is_some_and(|hex| images.contains(hex)));
        self.sweep("unsynced", |name| records.contains(name));
        self.sweep("blobs", |name| blobs.contains(name));
        self.sweep("rw", |name| writables.contains(name));
    }

    /// Removes the entries of a directory that `keep` rejects. Temporary files are always removed.
    fn sweep(&self, directory: &str, keep: impl Fn(&str) -> bool) {
        let Ok(entries) = fs::read_dir(self.inner.root.join(directory)) else { return };
        for entry in entries.flatten() {
            let name = entry.file_name();
            let known = name.to_str().is_some_and(|name| keep(name) && !name.ends_with(".new"));
            if known {
                continue;
            }
            tracing::info!(path = %entry.path().display(), "removing what an interrupted operation left");
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.discard(&entry.path());
            } else {
                self.remove_file(&entry.path());
            }
        }
    }

    fn remove_file(&self, path: &std::path::Path) {
        if let Err(error) = files::remove_if_there(path) {
            tracing::warn!(path = %path.display(), %error, "could not remove a file");
        }
    }
}

impl Index {
    fn layers_in_use(&self, candidates: &[DiffId]) -> HashSet<DiffId> {
        let wanted: HashSet<&DiffId> = candidates.iter().collect();
        let images = self.images.values().flat_map(|image| &image.config.rootfs.diff_ids);
        let writables = self.writables.values().flat_map(|writable| &writable.layers);
        let held = self.holds.keys().chain(candidates.iter().filter(|diff_id| self.pins.contains(diff_id)));
        images.chain(writables).chain(held).filter(|diff_id| wanted.contains(diff_id)).copied().collect()
    }

    fn blobs(&self) -> HashSet<Digest> {
        self.layers.values().filter_map(|layer| layer.blob.as_ref()).map(|blob| blob.digest).collect()
    }
}

/// Empties a directory by renaming it and deleting the old contents in the background.
pub(super) fn empty_in_background(
    directory: &std::path::Path,
    aside: &std::path::Path,
) -> std::io::Result<()> {
    match fs::rename(directory, aside) {
        Ok(()) => layers::remove_in_background(aside.to_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
