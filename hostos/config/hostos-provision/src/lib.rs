//! Applies an Ignition config to a root directory. Content is fetched and verified first. Then disks, users, groups,
//! files, directories, links, units and presets are written.
//!
//! The target can be any directory, so the same code provisions both a machine, from its PID 1, and an image during a
//! build. `hostos-config` decides what a config means, and the supervisor starts the units.

mod accounts;
mod apply;
mod cli;
mod disks;
mod engine_settings;
mod fetch;
mod filesystem;
mod homes;
mod layers;
mod load;
mod metadata;
mod mkfs;
mod nodes;
mod offline;
mod prepare;
mod rehearsal;
mod root;
mod sources;
mod units;
mod useradd;

pub use accounts::AccountError;
pub use apply::{ApplyError, RESULT_FILE, Report, apply, check_kernel_arguments};
pub use cli::{command, run};
pub use disks::DiskError;
pub use fetch::{AuthorityError, FetchError, Fetcher, HttpError, TftpError, UnpackError};
pub use filesystem::{FilesystemError, Format, Found, Marks, make_filesystem, probe};
pub use layers::{Drive, Layers};
pub use load::{LoadError, Loaded, load};
pub use mkfs::{mkfs_ext4, mkswap};
pub use nodes::NodeError;
pub use offline::{needs_network, source_needs_network};
pub use prepare::PrepareError;
pub use root::Root;
pub use sources::{Source, SourceError, find_source, from_command_line, from_config_drive, from_fw_cfg};
pub use useradd::{groupadd, groupdel, groupmod, useradd, userdel, usermod};
