//! Backs up a directory in version 2 of restic's repository format, so that users can restore it without us. fleetd
//! uses this crate for volumes. All calls block. The tests in `tests/it` let restic judge, in both directions.
//!
//! ```text
//! snapshots/ID ─▶ tree ─▶ tree ─▶ data     trees and data are blobs, named by the SHA-256 of their content
//! index/ID                                 says which pack has which blob
//! data/XX/ID                               a pack of compressed and encrypted blobs
//! keys/ID, config, locks/ID
//! ```
//!
//! An object is written only after all objects that it refers to, and deleted only after all that refer to it. A writer
//! can therefore be killed at any time.
//!
//! `rustic_core` implements the same format. It would add 57 packages to the image's build, looks up users through NSS,
//! which a static glibc lacks, and does not take restic's locks.

mod backup;
mod catalog;
mod check;
mod chunker;
mod chunks;
mod crypto;
mod directory;
mod dump;
mod error;
mod id;
mod index;
mod lock;
mod pack;
mod prune;
mod repository;
mod restore;
mod scan;
mod snapshot;
mod staged;
mod tree;

pub use backup::Draft;
pub use dump::{DUMP_FILE, RECIPE_FILE};
pub use error::{Error, Result};
pub use id::Id;
pub use lock::Writer;
pub use repository::{MAX_OBJECT, Repository, Storage};
pub use scan::Pass;
pub use snapshot::Snapshot;
