//! Manages the engine's images. This crate has the content-addressed store, read-only and writable layers, archive
//! import and export, and the registry client.
//!
//! The store ([`Store`]) blocks on the disk and is called from blocking threads; the registry client is async. Long
//! operations report [`Event`]s, which serialise to Docker's progress stream. Nothing here starts a container or mounts
//! anything that another process could see.
//!
//! A build step's directory is turned into a layer by renaming it. A container's mount points are in a separate,
//! read-only overlay directory, so they never appear in a diff.

pub mod archive;
pub mod config;
pub mod digest;
pub mod dirfd;
mod error;
pub mod event;
mod files;
pub mod format;
mod go_json;
pub mod overlay;
pub mod pipe;
mod platform;
pub mod reference;
pub mod registry;
mod remove;
mod store;
mod transfer;

pub use config::{Healthcheck, History, ImageConfig, RootFs, RunConfig};
pub use digest::{DiffId, Digest, ImageId};
pub use error::{ImageError, Result};
pub use event::{Event, Sink};
pub use platform::Platform;
pub use reference::{Reference, ReferenceError};
pub use store::{
    BlobInfo, Change, ChangeKind, HistoryLine, Image, Layer, LayerHold, Lease, Removed, Store, Usage, UsedBy,
    Writable, chain_ids,
};
pub use transfer::{ImportOptions, SaveItem};

/// The Docker version recorded in new images. It is the release whose behaviour this crate follows.
pub const DOCKER_VERSION: &str = "20.10.24";
