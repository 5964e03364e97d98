//! Mounts filesystems below the root while files are written, and afterwards unmounts them, deepest first.

use std::path::{Path, PathBuf};

use hostos_config::Filesystem;
use nix::mount::{MntFlags, umount2};

use super::{DiskError, failed};

/// A guard that unmounts the filesystems when it is dropped or closed.
#[derive(Debug, Default)]
pub(crate) struct Mounts {
    targets: Vec<PathBuf>,
}

/// Returns whether the config gives a filesystem a mount point.
pub(super) fn is_mounted(filesystem: &Filesystem) -> bool {
    let given = |value: &Option<String>| value.as_deref().is_some_and(|value| !value.is_empty());
    let format = filesystem.format.as_deref().unwrap_or_default();
    given(&filesystem.path) && !matches!(format, "" | "swap" | "none")
}

impl Mounts {
    pub(super) fn mount(&mut self, wanted: &Filesystem, device: &Path, root: &Path) -> Result<(), DiskError> {
        let path = wanted.path.as_deref().unwrap_or_default();
        let target = root.join(path.trim_start_matches('/'));
        std::fs::create_dir_all(&target).map_err(failed("make the mount point of", device))?;
        let format = wanted.format.as_deref().unwrap_or_default();
        fs_mount::Mount::new(&device.to_string_lossy(), format, &wanted.mount_options.join(","))
            .mount(&target)
            .map_err(|error| failed("mount", device)(std::io::Error::other(error)))?;
        self.targets.push(target);
        Ok(())
    }

    /// Unmounts all filesystems. Continues after a failure, and returns the first error.
    pub(crate) fn close(mut self) -> std::io::Result<()> {
        self.unmount_all()
    }

    fn unmount_all(&mut self) -> std::io::Result<()> {
        let mut result = Ok(());
        while let Some(target) = self.targets.pop() {
            if let Err(error) = umount2(&target, MntFlags::empty()) {
                result = result.and(Err(error.into()));
            }
        }
        result
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        if let Err(error) = self.unmount_all() {
            tracing::warn!(%error, "a filesystem stays mounted");
        }
    }
}
