//! Manages the files in the engine's data root, and defines which writes survive a crash or a power cut.
//!
//! | path | module |
//! | --- | --- |
//! | `engined.lock`, `format` | [`claim`] |
//! | `engine-id` | [`identity`] |
//! | `containers/ID/` | [`record_file`], [`logfile`], [`log_watch`] |
//! | `volumes/` | [`volumes`] |
//! | `overlay2`, `image/overlay2/` | [`layout`] |
//!
//! Images belong to `engine-image`, and `pods/` to `engine-cri`. Nothing here knows whether a container runs.

pub mod claim;
pub mod durable;
pub mod identity;
pub mod layout;
pub mod log_watch;
pub mod logfile;
pub mod record_file;
mod volume_mounts;
pub mod volumes;
