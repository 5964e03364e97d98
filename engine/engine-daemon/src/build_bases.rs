//! Tracks which image names exist only because a build pulled its base image.
//!
//! BuildKit does not tag the base images that it pulls, and its `--pull` leaves the user's tags unchanged. This engine
//! does tag base images, so `--pull` must update the tags that builds created. Otherwise the next build would use the
//! old base again. When a build creates a tag, it records the image's ID in a file. If the tag later points to a
//! different image, the tag is treated as belonging to the user.

use std::path::PathBuf;
use std::{fs, io};

use engine_image::{Digest, ImageId, Reference};

use super::Daemon;

const DIRECTORY: &str = "build-bases";

impl Daemon {
    /// Whether the name exists and was not created by a build's pull.
    pub(super) fn is_users_name(&self, reference: &Reference) -> bool {
        let recorded = fs::read_to_string(self.base_record(reference)).unwrap_or_default();
        self.store.resolve(reference).is_some_and(|id| id.to_string() != recorded)
    }

    /// Records that a build's pull has set this name.
    pub(super) fn record_base(&self, reference: &Reference, id: ImageId) -> io::Result<()> {
        if self.store.resolve(reference) != Some(id) {
            return Ok(());
        }
        fs::create_dir_all(self.config.data_root.join(DIRECTORY))?;
        fs::write(self.base_record(reference), id.to_string())
    }

    fn base_record(&self, reference: &Reference) -> PathBuf {
        self.config.data_root.join(DIRECTORY).join(Digest::of(reference.canonical().as_bytes()).hex())
    }
}
