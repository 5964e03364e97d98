//! Remembers the image for each pulled manifest, so that an unchanged image is recognised by its manifest's digest.
//!
//! An index resolves to a different image on each platform, so the platform is part of the key. This is only a cache,
//! so an unreadable file counts as empty.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use super::{Image, Store};
use crate::digest::{Digest, ImageId};
use crate::error::{ImageError, Result};
use crate::files;

const FILE: &str = "pulled.json";

/// A map from `DIGEST PLATFORM` to an image ID.
pub(super) type Pulled = BTreeMap<String, ImageId>;

fn key(digest: &Digest, platform: &str) -> String {
    format!("{digest} {platform}")
}

pub(super) fn read(root: &Path) -> Pulled {
    let bytes = fs::read(root.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn retain_known(pulled: &mut Pulled, images: &HashMap<ImageId, Arc<Image>>) {
    pulled.retain(|_, id| images.contains_key(id));
}

impl Store {
    /// Returns the image that an earlier pull found for this digest and platform. The digest may name a manifest or an
    /// index. Returns `None` if the image is not in the store.
    pub(crate) fn pulled(&self, digest: &Digest, platform: &str) -> Option<ImageId> {
        let id = self.index().pulled.get(&key(digest, platform)).copied()?;
        Some(self.image(&id)?.id)
    }

    pub(crate) fn note_pulled(&self, digest: &Digest, platform: &str, id: &ImageId) -> Result<()> {
        let mut index = self.index();
        let index = &mut *index;
        if index.pulled.insert(key(digest, platform), *id) == Some(*id) {
            return Ok(());
        }
        retain_known(&mut index.pulled, &index.images);
        let path = self.inner.root.join(FILE);
        let bytes = serde_json::to_vec_pretty(&index.pulled).expect("digests are strings");
        files::replace_lazily(&path, &bytes).map_err(ImageError::file("write", path))
    }
}
