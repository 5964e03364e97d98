//! Private overlay mounts for reading images and writing the files of build steps. They use the new mount API. A mount
//! is reachable only through its descriptor, and disappears when the descriptor is closed. Containers' mounts are
//! created by the runtime instead.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, UnmountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, mount, move_mount, unmount,
};

/// The writable directories of an overlay. `work` must be empty and on the same file system as `upper`.
pub struct Upper<'a> {
    pub upper: &'a Path,
    pub work: &'a Path,
}

/// Creates a detached overlay of `lowers` (topmost first), and returns its root. It is read-only without `upper`.
///
/// The mount is `volatile`, so a caller that keeps the upper directory must sync it and discard `work`.
pub fn mount_detached(lowers: &[PathBuf], upper: Option<Upper<'_>>, scratch: &Path) -> io::Result<OwnedFd> {
    match (lowers, &upper) {
        ([], Some(upper)) => return open_directory(upper.upper),
        ([], None) => return Err(io::Error::new(io::ErrorKind::InvalidInput, "an overlay of nothing")),
        ([only], None) => return open_directory(only),
        _ => {}
    }
    // Before 6.5 there is no `lowerdir+`, and each attempt would leave a line in the kernel's log.
    if !takes_lowers_one_by_one(&rustix::system::uname().release().to_string_lossy()) {
        return mount_aside(lowers, upper.as_ref(), scratch);
    }
    match mount_by_descriptor(lowers, upper.as_ref()).and_then(readable) {
        // The kernel lacks the feature despite its version number.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) => {
            mount_aside(lowers, upper.as_ref(), scratch)
        }
        other => Ok(other?),
    }
}

/// Mounts `lowers` (topmost first) on a new directory, for a runtime that needs a path. The caller unmounts it. Without
/// `upper`, at least two layers are required.
pub fn mount_at(lowers: &[PathBuf], upper: Option<Upper<'_>>, mount_point: &Path) -> io::Result<()> {
    fs::create_dir(mount_point)?;
    if takes_lowers_one_by_one(&rustix::system::uname().release().to_string_lossy())
        && let Ok(mounted) = mount_by_descriptor(lowers, upper.as_ref())
    {
        return Ok(move_mount(
            mounted,
            "",
            rustix::fs::CWD,
            mount_point,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )?);
    }
    mount_by_options(lowers, upper.as_ref(), mount_point)
}

/// Whether to try passing lower directories to overlayfs one at a time on this kernel release. The attempt may still
/// fail. Returns true if the release cannot be parsed.
fn takes_lowers_one_by_one(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map_while(|word| word.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_none_or(|version| version >= (6, 5))
}

/// Opens a directory for use as a root of further look-ups.
pub fn open_directory(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(
        path,
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW,
        Mode::empty(),
    )?)
}

fn mount_by_descriptor(lowers: &[PathBuf], upper: Option<&Upper<'_>>) -> rustix::io::Result<OwnedFd> {
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    for lower in lowers {
        fsconfig_set_string(context.as_fd(), "lowerdir+", lower.as_path())?;
    }
    if let Some(upper) = upper {
        fsconfig_set_string(context.as_fd(), "upperdir", upper.upper)?;
        fsconfig_set_string(context.as_fd(), "workdir", upper.work)?;
        fsconfig_set_flag(context.as_fd(), "volatile")?;
    }
    for (option, value) in FIXED_OPTIONS {
        if upper.is_some() || *option != "index" {
            fsconfig_set_string(context.as_fd(), *option, *value)?;
        }
    }
    fsconfig_create(context.as_fd())?;
    let attributes =
        if upper.is_some() { MountAttrFlags::empty() } else { MountAttrFlags::MOUNT_ATTR_RDONLY };
    fsmount(context.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)
}

/// The overlayfs options that are disabled regardless of the kernel's defaults, so that a layer is interpreted the same
/// way on every machine.
const FIXED_OPTIONS: &[(&str, &str)] = &[("redirect_dir", "off"), ("metacopy", "off"), ("index", "off")];

/// Reopens the `O_PATH` descriptor from `fsmount`, so that the directory can be listed.
fn readable(mounted: OwnedFd) -> rustix::io::Result<OwnedFd> {
    rustix::fs::openat(mounted, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
}

/// Creates a detached overlay with the old mount API: mounts it on a scratch directory, opens it, and detaches it.
fn mount_aside(lowers: &[PathBuf], upper: Option<&Upper<'_>>, scratch: &Path) -> io::Result<OwnedFd> {
    fs::create_dir_all(scratch)?;
    mount_by_options(lowers, upper, scratch)?;
    let opened = open_directory(scratch);
    unmount(scratch, UnmountFlags::DETACH)?;
    // If this fails, the directory is removed at the engine's next start.
    let _ = fs::remove_dir(scratch);
    opened
}

fn mount_by_options(lowers: &[PathBuf], upper: Option<&Upper<'_>>, mount_point: &Path) -> io::Result<()> {
    let joined: Vec<String> = lowers.iter().map(|path| path.display().to_string()).collect();
    let mut options = format!("lowerdir={},redirect_dir=off,metacopy=off", joined.join(":"));
    let mut flags = MountFlags::RDONLY;
    if let Some(upper) = upper {
        options.push_str(&format!(
            ",index=off,upperdir={},workdir={}",
            upper.upper.display(),
            upper.work.display()
        ));
        flags = MountFlags::empty();
    }
    let with = |more: &str| {
        Ok(mount(
            "overlay",
            mount_point,
            "overlay",
            flags,
            std::ffi::CString::new(options.clone() + more)?.as_c_str(),
        )?)
    };
    // Without `volatile`, which needs Linux 5.10, unmounting syncs the whole file system of the upper directory.
    if upper.is_some() { with(",volatile").or_else(|_: io::Error| with("")) } else { with("") }
}

#[doc(hidden)]
#[deprecated(note = "use `open_directory`")]
pub fn open_folder(path: &Path) -> io::Result<OwnedFd> {
    open_directory(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_reports_what_its_kernel_can() {
        for (release, can) in [
            ("6.1.0-56-cloud-amd64", false),
            ("6.5.0", true),
            ("6.12-rc1", true),
            ("5.15.0", false),
            ("?", true),
        ] {
            assert_eq!(takes_lowers_one_by_one(release), can, "{release}");
        }
    }
}
