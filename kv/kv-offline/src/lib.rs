//! Accesses a member's data directory without a server. `kvctl backup`, `kvctl migrate` and `kvd` share this code.
//!
//! Nothing here changes a member's log or state. [`StateCopy`] reads copies of them, and the commands write separate
//! files that `kvd` imports at its next start. The commands' tests in `kvd/tests` cover this crate.
//!
//! The keys that `migrate` produces go through the log at the member's next start, so members cannot diverge.

mod copy;
pub mod seed;

/// Encodes the state as a snapshot file.
pub mod snapshot {
    pub use kv_snapshot::write;
}

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use replace_file::Durability;

pub use copy::{CopyError, StateCopy};

/// Version of the layout on disk, kept in `member/format`.
pub const FORMAT: u32 = 1;

/// Checks whether this release knows a data directory's format. Returns `None` if so, and the unknown format otherwise.
///
/// # Errors
/// Fails with `NotFound` if the directory holds no member's data.
pub fn unknown_format(data_dir: &Path) -> io::Result<Option<String>> {
    let text = fs::read_to_string(data_dir.join("member/format"))?;
    let is_known = text.trim().parse::<u32>().is_ok_and(|found| found <= FORMAT);
    Ok((!is_known).then(|| text.trim().to_owned()))
}

/// Returns the path of the snapshot in a directory made by `kvctl backup`.
#[must_use]
pub fn backup_file(data_dir: &Path) -> PathBuf {
    data_dir.join("restored/backup.db")
}

/// Returns the path of the file in which `kvctl migrate` leaves keys for the member's next start. The file holds a
/// `RangeResponse`, with the revision at which the keys were read.
#[must_use]
pub fn migration_file(data_dir: &Path) -> PathBuf {
    data_dir.join("member/migration")
}

/// Writes a private file atomically and durably.
///
/// # Errors
/// Fails if writing to the disk fails or `fill` fails.
pub fn write_file(path: &Path, fill: impl FnOnce(&mut fs::File) -> io::Result<()>) -> io::Result<()> {
    replace_file::replace_via(
        &replace_file::unique_temporary(path),
        path,
        0o600,
        Durability::Synced,
        |file| {
            fill(file)?;
            // root may run the command for a member that runs as another user.
            let owner = fs::metadata(replace_file::directory_of(path))?;
            std::os::unix::fs::fchown(file, Some(std::os::unix::fs::MetadataExt::uid(&owner)), None)
        },
    )
}
