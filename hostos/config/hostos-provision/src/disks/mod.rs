//! Sets up the disks of a config. It creates partition tables, RAID arrays and filesystems, and then mounts the
//! filesystems while the files are written.

mod devices;
mod filesystems;
mod gpt;
mod gpt_format;
mod mounts;
mod partitions;
mod raid;

use std::io;
use std::path::PathBuf;

use hostos_config::Storage;

use crate::filesystem::FilesystemError;
pub(crate) use mounts::Mounts;
pub(crate) use raid::list_arrays;

/// Why a config's disks could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// No such device.
    #[error("there is no device {0}")]
    NoDevice(String),
    /// An operation on a device failed.
    #[error("cannot {what} {device}")]
    Device {
        /// The operation that failed.
        what: &'static str,
        /// The device's name.
        device: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// An operation on a partition table failed.
    #[error("cannot {what} the partition table of {device}: {why}")]
    Table {
        /// The operation that failed.
        what: &'static str,
        /// The disk's name.
        device: String,
        /// The reason for the failure.
        why: String,
    },
    /// A partition cannot be made to match the config.
    #[error("partition {partition} of {device}: {why}")]
    Partition {
        /// The partition that is at fault.
        partition: String,
        /// The name of the partition's disk.
        device: String,
        /// The reason for the failure.
        why: String,
    },
    /// The device already holds a different filesystem.
    #[error("{device} holds {found} already, the config wants {wanted}; set wipeFilesystem to replace it")]
    OtherFilesystem {
        /// The device's name.
        device: String,
        /// A description of the existing filesystem.
        found: String,
        /// A description of the requested filesystem.
        wanted: String,
    },
    /// A filesystem could not be created.
    #[error(transparent)]
    Make(#[from] FilesystemError),
}

/// The planned changes to the disks, computed before anything is written.
#[derive(Debug, Default)]
pub(crate) struct DiskPlan {
    tables: Vec<gpt::Change>,
}

/// Reads the disks and works out the new tables; nothing is written.
pub(crate) fn plan(storage: &Storage) -> Result<DiskPlan, DiskError> {
    let mut plan = DiskPlan::default();
    for disk in &storage.disks {
        plan.tables.push(gpt::plan(disk, &devices::find(&disk.device)?)?);
    }
    for array in &storage.raid {
        raid::check(array)?;
        if storage.disks.is_empty() {
            array.devices.iter().try_for_each(|name| devices::find(name).map(drop))?;
        }
    }
    // Skip filesystems whose partition or array may not have been created yet. On partitions, XFS and btrfs are checked
    // anyway, because these filesystems must already exist.
    for filesystem in &storage.filesystems {
        let is_on_array = !storage.raid.is_empty() && filesystem.device.starts_with("/dev/md");
        let must_exist = matches!(filesystem.format.as_deref(), Some("xfs" | "btrfs"));
        if !is_on_array && (storage.disks.is_empty() || must_exist) {
            filesystems::evaluate(filesystem, &devices::find(&filesystem.device)?)?;
        }
    }
    Ok(plan)
}

/// Writes the partition tables, then creates the RAID arrays, and then the filesystems. Returns the arrays'
/// `mdadm.conf` lines, to be passed to [`list_arrays`].
pub(crate) fn write(plan: DiskPlan, storage: &Storage) -> Result<Vec<String>, DiskError> {
    for change in plan.tables {
        gpt::write(change)?;
    }
    let arrays = storage.raid.iter().map(raid::create).collect::<Result<_, _>>()?;
    for filesystem in &storage.filesystems {
        filesystems::make(filesystem, &devices::wait_for(&filesystem.device)?)?;
    }
    Ok(arrays)
}

/// Mounts each filesystem at its `path` below `root`. A filesystem is skipped if it has no `path` or its format cannot
/// be mounted. The filesystems stay mounted until the returned guard is dropped.
pub(crate) fn mount(storage: &Storage, root: &std::path::Path) -> Result<Mounts, DiskError> {
    let mut wanted: Vec<_> =
        storage.filesystems.iter().filter(|filesystem| mounts::is_mounted(filesystem)).collect();
    wanted.sort_by_key(|filesystem| filesystem.path.as_deref().unwrap_or_default().matches('/').count());
    let mut mounts = Mounts::default();
    for filesystem in wanted {
        mounts.mount(filesystem, &devices::wait_for(&filesystem.device)?, root)?;
    }
    Ok(mounts)
}

fn failed(what: &'static str, device: &std::path::Path) -> impl FnOnce(io::Error) -> DiskError {
    let device = device.display().to_string();
    move |source| DiskError::Device { what, device, source }
}

/// Returns the path at which a filesystem is mounted while the config is applied.
pub(crate) fn mount_point(filesystem: &hostos_config::Filesystem) -> Option<&str> {
    if mounts::is_mounted(filesystem) { filesystem.path.as_deref() } else { None }
}

/// Finds a device by its name, which may be below `/dev/disk/by-label` or a similar directory.
pub(crate) fn find_device(name: &str) -> Result<PathBuf, DiskError> {
    devices::find(name)
}
