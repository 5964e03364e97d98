//! Which image names a build has created, by pulling its base.
//!
//! BuildKit creates none, and `--pull` leaves the user's. Ours must follow `--pull`, or the next build would return to
//! the old base. Each has a file with the image's id, so a name that the user has moved since is the user's.

use std::path::PathBuf;
use std::{fs, io};

use engine_image::{Digest, ImageId, Reference};

use super::Daemon;

const DIRECTORY: &str = "build-bases";

impl Daemon {
    /// Whether the name exists, and not because a build pulled it.
    pub(super) fn is_users_name(&self, reference: &Reference) -> bool {
        let recorded = fs::read_to_string(self.base_record(reference)).unwrap_or_default();
        self.store.resolve(reference).is_some_and(|id| id.to_string() != recorded)
    }

    /// After a build's pull that was allowed to set the name.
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
