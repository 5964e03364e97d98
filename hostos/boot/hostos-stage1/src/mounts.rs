//! Mounts filesystems in the early boot, with readable errors.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};

/// A mount that failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot mount {what} on {}", at.display())]
pub struct MountError {
    /// The device or the kind of filesystem.
    pub what: String,
    /// The mount point.
    pub at: PathBuf,
    /// The underlying I/O error.
    pub source: std::io::Error,
}

/// Mounts a virtual filesystem such as proc or tmpfs, creating the mount point first.
pub fn mount_virtual(kind: &str, at: &str, flags: MsFlags, data: &str) -> Result<(), MountError> {
    mount_at(Some(Path::new(kind)), Path::new(at), Some(kind), flags, Some(data))
}

/// Mounts `what` on `at`. A missing mount point is created first, which fails on a read-only filesystem.
pub fn mount_at(
    what: Option<&Path>,
    at: &Path,
    kind: Option<&str>,
    flags: MsFlags,
    data: Option<&str>,
) -> Result<(), MountError> {
    let fail = |source| MountError {
        what: what.map_or_else(|| "nothing".to_owned(), |path| path.display().to_string()),
        at: at.to_owned(),
        source,
    };
    if !at.exists() {
        fs::create_dir_all(at).map_err(fail)?;
    }
    mount(what, at, kind, flags, data).map_err(|errno| fail(errno.into()))
}

/// Mounts /dev, /proc and /sys, which everything else needs.
pub fn mount_basics() -> Result<(), MountError> {
    let restricted = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC | MsFlags::MS_NODEV;
    mount_virtual("devtmpfs", "/dev", MsFlags::MS_NOSUID, "mode=0755")?;
    mount_virtual("proc", "/proc", restricted, "")?;
    mount_virtual("sysfs", "/sys", restricted, "")
}
