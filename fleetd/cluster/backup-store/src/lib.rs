//! Stores backups on disks and in S3 buckets. fleetd writes the backups, rmachine reads them, and `backup-core` defines
//! the rules.
//!
//! A [`snapshot`] of the store is saved unchanged in a manager's [`directory`]. For an upload to [`s3`], it is packed
//! into an [`archive`] together with the keys that decrypt its secrets. Only the user can decrypt that archive (see
//! [`encryption`]). A manager never holds a whole backup in memory. The same bucket has the backups of
//! [`volumes`].

pub mod archive;
pub mod directory;
pub mod encryption;
pub mod s3;
pub mod snapshot;
pub mod volumes;
