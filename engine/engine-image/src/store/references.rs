//! Stores the names of all images in one small file, which is rewritten on each change.

use std::collections::BTreeMap;

use super::catalog::Editor;
use super::{Image, Index, Store};
use crate::digest::ImageId;
use crate::error::{ImageError, Result};
use crate::files;
use crate::reference::Reference;
use std::sync::Arc;

impl Store {
    /// Points a reference (with tag or digest) at an image. Durable when it returns.
    pub fn tag(&self, id: &ImageId, reference: &Reference) -> Result<()> {
        self.edit().set_reference(id, reference)
    }

    /// Tags the image that `text` currently refers to, and returns its ID.
    pub fn tag_named(&self, text: &str, reference: &Reference) -> Result<ImageId> {
        let editor = self.edit();
        let id = editor.lookup(text)?.id;
        editor.set_reference(&id, reference)?;
        Ok(id)
    }

    /// Returns the image that exactly this reference points at.
    pub fn resolve(&self, reference: &Reference) -> Option<ImageId> {
        self.index().references.get(reference).copied()
    }

    /// All references with the images they point at.
    pub fn references(&self) -> Vec<(Reference, ImageId)> {
        self.index().references.iter().map(|(reference, id)| (reference.clone(), *id)).collect()
    }

    /// Returns the image's tags in their familiar (short) form, sorted.
    pub fn tags_of(&self, id: &ImageId) -> Vec<String> {
        self.index().tags_of(id)
    }

    /// Returns the image's digest references in their familiar form (`busybox@sha256:…`), sorted.
    pub fn digests_of(&self, id: &ImageId) -> Vec<String> {
        self.index().digests_of(id)
    }
}

impl Editor<'_> {
    fn set_reference(&self, id: &ImageId, reference: &Reference) -> Result<()> {
        if reference.is_name_only() {
            return Err(ImageError::Invalid(format!("{reference} has neither tag nor digest")));
        }
        let image = self.image(id).ok_or_else(|| ImageError::NoSuchImage(id.to_string()))?;
        if self.resolve(reference) == Some(*id) && !image.last_tagged.is_empty() {
            return Ok(());
        }
        let mut references = self.index().references.clone();
        references.insert(reference.clone(), *id);
        let image = Image { last_tagged: crate::config::now_rfc3339(), ..Image::clone(&image) };
        self.write_meta(&image)?;
        self.index().images.insert(*id, Arc::new(image));
        self.replace_references(references)
    }

    /// Replaces and syncs all references. The index stays unlocked during the sync, because every container start reads
    /// it.
    pub(super) fn replace_references(&self, references: BTreeMap<Reference, ImageId>) -> Result<()> {
        let path = self.root().join("references.json");
        let bytes = serde_json::to_vec_pretty(&references).expect("references are strings");
        files::replace(&path, &bytes).map_err(ImageError::file("write", path))?;
        self.index().references = references;
        Ok(())
    }
}

impl Index {
    pub(super) fn tags_of(&self, id: &ImageId) -> Vec<String> {
        self.of(id).filter(|reference| reference.digest().is_none()).map(ToString::to_string).collect()
    }

    pub(super) fn digests_of(&self, id: &ImageId) -> Vec<String> {
        self.of(id).filter(|reference| reference.digest().is_some()).map(ToString::to_string).collect()
    }

    pub(super) fn of<'a>(&'a self, id: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
        self.references.iter().filter(move |(_, target)| *target == id).map(|(reference, _)| reference)
    }
}
