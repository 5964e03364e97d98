//! Where backups are kept. fleetd writes them, rmachine reads them, and `backup-core` decides.
//!
//! A [`snapshot`] of the store goes into a manager's [`directory`] as it is. For [`s3`], it is put into an [`archive`] with the keys
//! that open its secrets, under an [`encryption`] that only the user can undo. A manager never holds a whole backup in memory.

pub mod archive;
pub mod directory;
pub mod encryption;
pub mod s3;
pub mod snapshot;
