//! The on-disk store of machines, with its layout, locks, atomic writes and images.
//!
//! ```text
//! certs/           ca.pem ca-key.pem cert.pem key.pem
//! machines/NAME/   config.json, keys, and the driver's files
//! images/ID/       manifest.json and the files it lists
//! cache/  locks/   cached data and lock files, which can be deleted when nothing is running
//! failed/          serial logs of machines that never became ready
//! leftovers/ID/    machines that `rm -f` could not remove at their provider
//! id               the store's ID, which tags its resources at providers
//! renamed/NAME     the current name of the machine that was formerly called NAME
//! ```
//!
//! The store's files contain no absolute paths, so a store can be moved. This crate treats driver data and certificates
//! as opaque.

mod archive;
pub mod cards;
mod copy;
mod draft;
mod error;
mod file;
mod image;
mod leftovers;
mod lock;
mod snapshot;
mod store;

pub use archive::{Archive, ArchiveError, read_archive};
pub use copy::{check_room, copy_file, write_sparse};
pub use draft::Draft;
pub use error::StoreError;
pub use file::{read, sync_files, sync_paths, write_atomic, write_unsynced};
pub use image::{Image, ImageError};
pub use lock::Lock;
pub use snapshot::{Snapshot, Snapshots};
pub use store::{Store, is_there};
