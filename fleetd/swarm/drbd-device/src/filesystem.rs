//! Creates, mounts and grows the ext4 filesystem on a primary's device.
//!
//! All calls block, and do so for as long as DRBD suspends the device. So nothing that could end a suspension may wait
//! for them.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use replication_core::MOUNT_OPTION;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string,
    fsmount, fsopen,
};

use crate::{Error, failed_to, ioctl};

/// A mount that has no mount point, and therefore ends with this value or with the process. Dropping it may block.
pub struct Mount(OwnedFd);

impl Mount {
    /// Mounts a device, which the engine may have mounted too.
    pub fn of(device: &Path) -> Result<Self, Error> {
        let mount = || {
            let context = fsopen("ext4", FsOpenFlags::FSOPEN_CLOEXEC)?;
            fsconfig_set_string(&context, "source", device)?;
            fsconfig_set_flag(&context, MOUNT_OPTION)?;
            fsconfig_create(&context)?;
            let attributes = MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID;
            fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)
        };
        mount().map(Self).map_err(failed_to(format!("mount {}", device.display())))
    }

    /// The path of the filesystem's root. It is valid in this process, and for as long as this value lives.
    pub fn root(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}/.", self.0.as_raw_fd()))
    }
}

/// Creates an empty filesystem of `size` bytes, and mounts it.
pub fn format(device: &Path, size: u64) -> Result<Mount, Error> {
    let write = || {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let time = u32::try_from(now).unwrap_or(u32::MAX);
        let options = ext4_format::Options { label: String::new(), uuid: rand::random(), time };
        let mut opened = OpenOptions::new().write(true).open(device)?;
        ext4_format::format(&mut opened, size, &options).map_err(io::Error::other)?;
        opened.sync_all()
    };
    write().map_err(failed_to("create the volume's filesystem"))?;
    let mount = Mount::of(device)?;
    // The engine fills only an empty volume from the image, and PostgreSQL refuses any other directory.
    fs::remove_dir(mount.root().join("lost+found")).map_err(failed_to("empty the volume's filesystem"))?;
    Ok(mount)
}

/// Grows the filesystem to `size` bytes. Does nothing if it has that size.
pub fn grow(device: &Path, size: u64) -> Result<(), Error> {
    let mount = Mount::of(device)?;
    File::open(mount.root())
        .and_then(|root| ioctl::grow_filesystem(&root, size / ext4_format::BLOCK_SIZE))
        .map_err(failed_to("grow the volume's filesystem"))
}
