//! Mounts a container's volumes, binds and tmpfs into its root.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use crate::failure::{During, Failure, SETUP};
use crate::rootfs::{lexical, propagation_flags};
use crate::rootpath::SafeRoot;
use crate::spec::{Mount, MountKind};
use crate::sys::{self, set_mount_attributes};

/// Targets below `/proc` that a user may mount over.
const PROC_TARGETS: [&str; 11] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/meminfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/slabinfo",
    "/proc/net/dev",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/sys/crypto/fips_enabled",
];

/// Mounts `source`, or a new tmpfs if `source` is `None`, and returns the mount.
///
/// A tmpfs stays writable, because mount points may have to be created in it.
pub(crate) fn attach(root: &SafeRoot, mount: &Mount, source: Option<OwnedFd>) -> Result<OwnedFd, Failure> {
    let during = || format!("error mounting \"{}\" to rootfs at \"{}\"", source_name(mount), mount.target);
    let new_tmpfs = || sys::new_mount("tmpfs", &format!("source=tmpfs,{}", mount.data), 0);
    let tree = source.map_or_else(new_tmpfs, Ok).during(during)?;
    let may_cover_proc = may_cover_proc(mount, || is_on_proc(&tree))?;
    let target = root.make_mount_point(&mount.target, tree.as_fd()).during(during)?;
    if !may_cover_proc && is_on_proc(&target) {
        return Err(Failure::new(SETUP, format!("{}: the target leads into /proc", during())));
    }
    if is_root(root, &target).during(during)? {
        return Err(Failure::new(SETUP, format!("{}: the target leads to /", during())));
    }
    set_options(mount, &tree).during(during)?;
    sys::attach_mount(tree.as_fd(), target.as_fd()).during(during)?;
    Ok(tree)
}

fn set_options(mount: &Mount, tree: &OwnedFd) -> io::Result<()> {
    let readonly = mount.readonly && mount.kind == MountKind::Bind;
    let mut attributes = 0;
    for (wanted, bit) in [
        (readonly, sys::MOUNT_ATTR_RDONLY),
        (mount.noexec, sys::MOUNT_ATTR_NOEXEC),
        (mount.nosuid, sys::MOUNT_ATTR_NOSUID),
        (mount.nodev, sys::MOUNT_ATTR_NODEV),
    ] {
        attributes |= if wanted { bit } else { 0 };
    }
    let (propagation, recursive) = propagation_flags(mount.propagation);
    set_mount_attributes(tree.as_fd(), 0, propagation, recursive)?;
    if attributes != 0 {
        set_mount_attributes(tree.as_fd(), attributes, 0, false)?;
    }
    if readonly && mount.readonly_below {
        // Make the submounts read-only too, if the kernel allows it. After a failure, the top mount is still read-only.
        let _ = set_mount_attributes(tree.as_fd(), sys::MOUNT_ATTR_RDONLY, 0, true);
    }
    Ok(())
}

/// Checks whether the mount may cover a path in `/proc`. Returns true for a permitted target in `/proc`, and false for
/// a target outside `/proc`. Any other target is an error, because a mount there would defeat the masking of paths.
fn may_cover_proc(mount: &Mount, source_is_proc: impl Fn() -> bool) -> Result<bool, Failure> {
    let why = match lexical(&mount.target).as_str() {
        "/proc" if source_is_proc() => return Ok(true),
        "/proc" => "it is not of type proc",
        target if PROC_TARGETS.contains(&target) => return Ok(true),
        target if target.starts_with("/proc/") => "it is inside /proc",
        _ => return Ok(false),
    };
    Err(Failure::new(SETUP, format!("\"{}\" cannot be mounted because {why}", source_name(mount))))
}

fn source_name(mount: &Mount) -> String {
    match mount.kind {
        MountKind::Bind => mount.source.display().to_string(),
        MountKind::Tmpfs => "tmpfs".into(),
    }
}

fn is_on_proc(file: &OwnedFd) -> bool {
    const PROC_MAGIC: i64 = 0x9fa0;
    sys::file_system_magic(file.as_fd()).is_ok_and(|magic| magic == PROC_MAGIC)
}

/// Returns whether `target` is the root. A mount over the root would be invisible to the container, and would hide
/// everything else from its exec sessions.
fn is_root(root: &SafeRoot, target: &OwnedFd) -> io::Result<bool> {
    let identity = |file| sys::fstat(file).map(|stat| (stat.st_dev, stat.st_ino));
    Ok(identity(root.as_fd())? == identity(target.as_fd())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_goes_over_proc() {
        let refused = |target: &str| {
            let mount = Mount { source: "/vol".into(), target: target.into(), ..Mount::default() };
            may_cover_proc(&mount, || false).err().map(|failure| failure.message)
        };
        assert_eq!(refused("/proc").unwrap(), "\"/vol\" cannot be mounted because it is not of type proc");
        assert_eq!(
            refused("/x/../proc/self").unwrap(),
            "\"/vol\" cannot be mounted because it is inside /proc"
        );
        assert_eq!(refused("/proc/cpuinfo"), None);
        assert_eq!(refused("/proc/sys/crypto/fips_enabled"), None);
        assert_eq!(refused("/processor"), None);
    }
}
