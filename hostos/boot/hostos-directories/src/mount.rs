//! Mounts a shared directory at the same path that it has on the workstation.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use hostos_api::directories::Mount;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

const FUSE: &str = "/dev/fuse";
/// The filesystem type that `/proc/mounts` shows for these mounts.
const KIND: &str = "fuse.rmachine";

/// Mounts a directory, and returns the FUSE device on which the caller must answer the kernel.
pub(crate) fn attach(wanted: &Mount) -> Result<File, String> {
    let fuse = open_fuse().map_err(|error| format!("this machine's kernel has no FUSE: {error}"))?;
    let target = Path::new(&wanted.target);
    detach(&wanted.target);
    make_mount_point(target).map_err(|error| not_created(target, &error))?;
    // The server refuses writes to a read-only directory. `MS_RDONLY` is not used, because the kernel would then refuse
    // the change notifications too.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", fuse.as_raw_fd());
    mount(Some(wanted.source.as_str()), target, Some(KIND), flags, Some(options.as_str()))
        .map_err(|error| format!("{} cannot be mounted on: {error}", target.display()))?;
    Ok(fuse)
}

/// Builds the message that explains to the user why a mount point could not be created.
pub(crate) fn not_created(target: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ReadOnlyFilesystem => {
            format!("{} cannot be created: that part of the machine is read-only", target.display())
        }
        _ => format!("{} cannot be created on the machine: {error}", target.display()),
    }
}

/// Unmounts all our mounts from a directory, even if their server is gone. Containers keep their mounts.
pub(crate) fn detach(target: &str) {
    let is_ours = || {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let resolved = resolve(Path::new(target));
        mounts.lines().rev().any(|line| {
            let mut words = line.split(' ');
            let _ = words.next();
            let mount_point = words.next();
            let kind = words.next();
            kind == Some(KIND)
                && mount_point.is_some_and(|mount_point| Path::new(&unescape(mount_point)) == resolved)
        })
    };
    while is_ours() {
        // `MNT_FORCE` aborts pending requests. An invalidation may be waiting for one of them, and would keep the FUSE
        // device open.
        if umount2(target, MntFlags::MNT_DETACH | MntFlags::MNT_FORCE).is_err() {
            return;
        }
    }
}

/// Resolves a mount point to the path that the kernel lists, such as `/var/home` for `/home`. Only the parent directory
/// is resolved, because the mounted directory itself may no longer respond.
fn resolve(target: &Path) -> PathBuf {
    let parent = target.parent().and_then(|parent| parent.canonicalize().ok());
    match (parent, target.file_name()) {
        (Some(parent), Some(name)) => parent.join(name),
        _ => target.to_owned(),
    }
}

/// Decodes the kernel's escapes in a mount point, such as `\040` for a space.
pub(crate) fn unescape(mount_point: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = mount_point.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        let code = tail.get(..3).and_then(|code| std::str::from_utf8(code).ok());
        match code.and_then(|code| u8::from_str_radix(code, 8).ok()) {
            Some(byte) if *first == b'\\' => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            _ => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(crate) fn make_mount_point(target: &Path) -> io::Result<()> {
    // A symlink in the image's root directory may point to a directory that does not exist yet.
    if let Some(Component::Normal(first)) = target.components().nth(1) {
        let first = Path::new("/").join(first);
        if let Ok(link_target) = fs::read_link(&first) {
            fs::create_dir_all(Path::new("/").join(link_target))?;
        }
    }
    fs::create_dir_all(target)
}

fn open_fuse() -> io::Result<File> {
    let open = || {
        let flags = (OFlag::O_NONBLOCK | OFlag::O_CLOEXEC).bits();
        OpenOptions::new().read(true).write(true).custom_flags(flags).open(FUSE)
    };
    match open() {
        Err(error)
            if [Some(Errno::ENOENT as i32), Some(Errno::ENODEV as i32)].contains(&error.raw_os_error()) =>
        {
            Command::new("modprobe").arg("fuse").status()?;
            open()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_the_kernel_lists_them() {
        assert_eq!(unescape("/home/\\303\\274ber/my\\040site"), "/home/über/my site");
        assert_eq!(unescape("/a\\b\\04"), "/a\\b\\04");
    }
}
