//! Stores the images that one build produced for several platforms. They share a name and are pushed as one index.
//!
//! The images form a chain, and the name points at the first image. Each image stores the next image's ID in two
//! places: at the end of its configuration, and as its parent. The later images therefore behave like the intermediate
//! images of a classic build, even in earlier engine releases: they are hidden, survive a prune and are removed with
//! the first image. A pull never records a parent, so a pulled image cannot add local images to its chain.

use std::sync::Arc;

use super::{Image, Store};
use crate::digest::ImageId;
use crate::error::{ImageError, Result};
use crate::platform::Platform;

/// Returns the JSON that replaces a configuration's closing brace in order to link it to `next`.
fn link_to(next: &ImageId) -> String {
    format!(r#","rmachine.index.next":"{next}"}}"#)
}

impl Image {
    /// Returns the ID of the next image in the chain of a multi-platform build, if there is one.
    pub(super) fn next_platform(&self) -> Option<ImageId> {
        self.parent.filter(|parent| self.raw.ends_with(link_to(parent).as_bytes()))
    }
}

impl Store {
    /// Adds one image per platform, like [`Store::add_image`]. Returns the first image, which represents the group.
    pub fn add_platforms(&self, configs: Vec<Vec<u8>>) -> Result<Arc<Image>> {
        let mut next: Option<Arc<Image>> = None;
        for mut raw in configs.into_iter().rev() {
            let parent = next.map(|image| image.id);
            if let Some(parent) = &parent {
                raw.pop();
                raw.extend(link_to(parent).into_bytes());
            }
            let image = self.add_image(raw, parent)?;
            if let Some(parent) = &parent {
                // Set the parent explicitly, because the image may already exist from an earlier pull.
                self.set_parent(&image.id, parent)?;
            }
            next = self.image(&image.id);
        }
        next.ok_or_else(|| ImageError::NotFound("the image has been removed".into()))
    }

    /// This image, and those that were built with it for other platforms.
    pub fn platforms_of(&self, image: Arc<Image>) -> Vec<Arc<Image>> {
        std::iter::successors(Some(image), |image| self.image(&image.next_platform()?)).collect()
    }

    /// Returns the image among [`Store::platforms_of`] that best matches `wanted`.
    pub fn for_platform(&self, image: Arc<Image>, wanted: &Platform) -> Option<Arc<Image>> {
        let fitting = self.platforms_of(image).into_iter().filter(|image| wanted.runs(&image.platform()));
        fitting.min_by_key(|image| wanted.rank(&image.platform()).unwrap_or(usize::MAX))
    }
}
