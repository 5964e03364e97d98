//! `hostos ignition rehearse`: finds out whether a config would work on the first boot of the running release, before
//! an installation erases the system that the computer has now.
//!
//! The config is really downloaded and applied, but to a copy of the release's root in memory. Disks are only
//! read. No unit starts, so the effects of the config's network files and units stay unknown.

mod copy;
mod login;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_config::{Config, Storage};
use hostos_translate::Files;

use self::copy::RootCopy;
pub(crate) use self::login::Login;
use crate::apply::{ApplyError, apply_with};
use crate::disks::{self, DiskError, find_device};
use crate::fetch::{Fetcher, HttpError};
use crate::load::{LoadError, load_with};
use crate::root::Root;

/// How long a server may stay silent. A first boot waits much longer, but here a user is waiting.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The circumstances of the first boot.
pub(crate) struct Rehearsal<'a> {
    /// The release's root, which is `/` on a machine.
    pub(crate) root: &'a Path,
    /// The disk that the system will be installed on.
    pub(crate) boot_disk: Option<&'a Path>,
    /// A login that must still be possible.
    pub(crate) login: Option<Login<'a>>,
}

/// Why a rehearsal did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RehearsalError {
    #[error("cannot create a copy of the root in memory")]
    Copy(#[source] io::Error),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{name} is on {disk}, which the system fills; name another disk, by its link in /dev/disk/by-id")]
    BootDisk { name: String, disk: PathBuf },
    #[error("cannot create the mount point {path}")]
    MountPoint {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("`{user}` could not log in: {reason}")]
    Login { user: String, reason: String },
}

impl Rehearsal<'_> {
    /// Rehearses a config. The calling thread moves to a mount namespace of its own.
    pub(crate) fn run(&self, source: &[u8], name: &str, files: &dyn Files) -> Result<(), RehearsalError> {
        let copy = RootCopy::of(self.root).map_err(RehearsalError::Copy)?;
        let adjust = |fetcher: Fetcher| fetcher.with_idle_timeout(TIMEOUT).with_spool(copy.spool());
        let mut config = load_with(source, name, files, &adjust)?.config;
        let refused = hostos_config::unsupported(&config);
        if !refused.is_empty() {
            return Err(ApplyError::Unsupported(hostos_config::Rejected { diagnostics: refused }).into());
        }
        self.check_devices(&config.storage)?;
        disks::plan(&config.storage)?;
        let root = Root::open(copy.path()).map_err(RehearsalError::Copy)?;
        for path in std::mem::take(&mut config.storage.filesystems).iter().filter_map(disks::mount_point) {
            let created = root.open_parent(&format!("{path}/."));
            created.map_err(|source| RehearsalError::MountPoint { path: path.to_owned(), source })?;
        }
        config.storage.disks.clear();
        config.storage.raid.clear();
        apply_with(&config, &root, &adjust)?;
        let Some(login) = &self.login else { return Ok(()) };
        login
            .check(&config, &root)
            .map_err(|reason| RehearsalError::Login { user: login.user.to_owned(), reason })
    }

    /// Refuses a config that uses the boot disk. Its present partitions will be gone, and it will have no free space.
    fn check_devices(&self, storage: &Storage) -> Result<(), RehearsalError> {
        let Some(disk) = self.boot_disk.and_then(|path| path.canonicalize().ok()) else { return Ok(()) };
        let tables = storage.disks.iter().map(|it| &it.device);
        let members = storage.raid.iter().flat_map(|it| &it.devices);
        for name in tables.chain(members).chain(storage.filesystems.iter().map(|it| &it.device)) {
            let Some(device) = find_device(name).ok().and_then(|path| path.canonicalize().ok()) else {
                continue;
            };
            if device == disk || block_devices::disk_of(&device).is_some_and(|(whole, _)| whole == disk) {
                return Err(RehearsalError::BootDisk { name: name.clone(), disk });
            }
        }
        Ok(())
    }
}

impl RehearsalError {
    /// Returns whether the first boot might succeed all the same. That boot has a disk for large downloads, and starts
    /// its network with the `.network` files of `config`.
    pub(crate) fn is_inconclusive(&self, config: &Config) -> bool {
        let mut causes = std::iter::successors(Some(self as &dyn Error), |error| (*error).source());
        let mut paths =
            config.storage.files.iter().filter(|file| file.overwrite == Some(true)).map(|file| &file.path);
        // The files that a takeover has kept are in effect already.
        let has_own_network =
            paths.any(|path| path.starts_with("/etc/systemd/network/") && !path.contains("/70-kept-"));
        let is_excused = |cause: &(dyn Error + 'static)| {
            cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::StorageFull)
                || has_own_network && matches!(cause.downcast_ref(), Some(HttpError::GaveUp { .. }))
        };
        matches!(self, Self::Copy(_)) || causes.any(is_excused)
    }
}
