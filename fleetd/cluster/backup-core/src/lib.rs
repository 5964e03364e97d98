//! The rules for scheduled backups. fleetd applies these rules, and uses `backup-store` for files and buckets.
//!
//! Each manager keeps snapshots of the store on its own disk, and the leader also uploads encrypted snapshots. The
//! names in the directory and in the bucket are the only record of past backups, so no state is lost in a restart, a
//! change of leader or a restore.
//!
//! Each upload's name contains two ids. The *swarm id* identifies the data. A new cluster that has the settings of a
//! lost cluster uploads nothing until a restore has given it the lost cluster's swarm id. The *uploader id* identifies
//! the set of machines. A cluster counts only its own uploads, because a restored copy cannot know whether the original
//! cluster is still running. It deletes the original's only once that has [long been silent](retention::abandoned).

pub mod dumps;
mod environment;
pub mod names;
pub mod report;
pub mod retention;
pub mod schedule;
mod settings;
pub mod volumes;

pub use settings::{Bucket, Location, Settings, Upload, format_every, parse_every};

/// The key of the [`Settings`] in the store. Only managers and administrators may read it.
pub const SETTINGS_KEY: &str = "/_rmachine/backup/settings";
/// The store key that holds the uploader id. The leader creates this key, and a restore does not copy it from the
/// backup.
pub const UPLOADER_KEY: &str = "/_rmachine/backup/uploader";
/// The prefix of the store keys that hold the sealed passwords of another cluster's backups, by volume id.
pub const VOLUME_PASSWORDS: &str = "/_rmachine/backup/volume-password/";
/// Where a manager keeps its backups.
pub const DIRECTORY: &str = "/var/lib/fleet/backups";
