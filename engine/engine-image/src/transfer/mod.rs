//! Loads, saves and imports images as archives.

mod import;
mod load;
mod oci;
mod save;

pub use import::ImportOptions;
pub(crate) use oci::LAYER_GZIP;
pub use save::SaveItem;
