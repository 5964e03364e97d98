//! The errors that can occur when reading or writing a boot disk.

use std::io;
use std::path::PathBuf;

use update_core::{EnvironmentError, Slot};

/// Why a boot disk cannot be read or written. The caller names the disk.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Reading or writing the medium failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A file of the release is missing or unreadable.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The manifest is unusable, for this reason.
    #[error("the manifest of the release is not valid: {0}")]
    Manifest(String),
    /// A file of the release has the wrong size or digest.
    #[error("{} does not match the release's manifest; fetch or build the release again", .0.display())]
    Damaged(PathBuf),
    /// The release, whose version is given, has no boot loader because it predates boot disks.
    #[error("release {0} has no boot loader and cannot boot from a disk; use a newer image")]
    NoLoader(String),
    /// The disk is too small. The value is its size in bytes.
    #[error("a disk of {} MiB is too small: it needs at least {} MiB", .0 >> 20, crate::MINIMUM_SIZE >> 20)]
    TooSmall(u64),
    /// The files do not fit into their partition. The value is the partition's size in bytes.
    #[error("the files are too large for their partition of {} MiB", .0 >> 20)]
    TooLarge(u64),
    /// The medium is not a boot disk.
    #[error("it is not a boot disk of rmachine")]
    NotInstalled,
    /// The slot was never written completely.
    #[error("slot {0} holds no release")]
    EmptySlot(Slot),
    /// The slot does not read back as it was written.
    #[error("slot {0} is damaged: its {1} does not match the manifest; the disk may be failing")]
    DamagedSlot(Slot, &'static str),
    /// Kernel arguments cannot be stored.
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    /// The state partition cannot be formatted.
    #[error(transparent)]
    Format(#[from] ext4_format::FormatError),
}
