//! Creates `/dev`: a tmpfs with the standard device nodes, created by device number through a descriptor.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use crate::failure::{During, Failure};
use crate::rootfs::{is_replaced, lexical, propagation_flags, standard_target};
use crate::rootpath::SafeRoot;
use crate::spec::{Device, Spec};
use crate::sys::{self, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID};

const NODES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];
const LINKS: [(&str, &str); 5] = [
    ("/proc/self/fd", "fd"),
    ("/proc/self/fd/0", "stdin"),
    ("/proc/self/fd/1", "stdout"),
    ("/proc/self/fd/2", "stderr"),
    ("pts/ptmx", "ptmx"),
];

/// Mounts an empty `/dev`, and returns a handle to it.
pub(crate) fn mount_dev(root: &SafeRoot) -> Result<OwnedFd, Failure> {
    let during = || "mounting /dev".to_owned();
    let target = standard_target(root, "dev")?;
    let dev =
        sys::new_mount("tmpfs", "source=tmpfs,mode=755,size=65536k", MOUNT_ATTR_NOSUID).during(during)?;
    sys::attach_mount(dev.as_fd(), target.as_fd()).during(during)?;
    Ok(dev)
}

/// Creates the device nodes and links in `/dev`. If names collide, a mount takes precedence over a `--device`, and a
/// `--device` takes precedence over the standard entry.
pub(crate) fn populate(spec: &Spec, root: &SafeRoot, dev: &OwnedFd) -> Result<(), Failure> {
    // Terminals always come from the container's own devpts.
    for device in spec.devices.iter().filter(|device| device.path != "/dev/ptmx") {
        unless_present(make_device(root, device))
            .during(|| format!("error creating device node {}", device.path))?;
    }
    for (name, major, minor) in NODES {
        let made = if spec.namespaces.user.is_some() {
            // Device nodes cannot be created in a user namespace, so the host's node is bind-mounted.
            sys::clone_tree(sys::CWD, format!("/dev/{name}"), false).and_then(|node| bind(dev, name, &node))
        } else {
            sys::mknodat(dev.as_fd(), name, libc::S_IFCHR | 0o666, libc::makedev(major, minor))
        };
        unless_present(made).during(|| format!("making /dev/{name}"))?;
    }
    let core = root.handle("proc/kcore").is_ok().then_some(("/proc/kcore", "core"));
    for (to, name) in LINKS.into_iter().chain(core) {
        unless_present(sys::symlinkat(to, dev.as_fd(), name)).during(|| format!("making /dev/{name}"))?;
    }
    Ok(())
}

pub(crate) fn bind_console(dev: &OwnedFd, terminal: &OwnedFd) -> io::Result<()> {
    unless_present(bind(dev, "console", &sys::clone_tree(terminal.as_fd(), "", false)?))
}

/// Mounts the terminal over `/dev/console` in a bind-mounted `/dev`. Does nothing if that file is missing, or if the
/// mount would propagate to the host.
pub(crate) fn cover_console(spec: &Spec, root: &SafeRoot, terminal: &OwnedFd) -> io::Result<()> {
    let mut binds = spec.mounts.iter().filter(|mount| lexical(&mount.target) == "/dev");
    let is_shared = binds.any(|mount| propagation_flags(mount.propagation).0 == libc::MS_SHARED);
    if is_shared || is_replaced(spec, "/dev/console") {
        return Ok(());
    }
    match sys::openat2(root.as_fd(), "dev/console", libc::O_PATH, 0, sys::RESOLVE_NO_SYMLINKS) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ELOOP)) => Ok(()),
        console => sys::attach_mount(sys::clone_tree(terminal.as_fd(), "", false)?.as_fd(), console?.as_fd()),
    }
}

fn bind(dev: &OwnedFd, name: &str, node: &OwnedFd) -> io::Result<()> {
    sys::mknodat(dev.as_fd(), name, libc::S_IFREG | 0o600, 0)?;
    let mount_point = sys::openat2(dev.as_fd(), name, libc::O_PATH, 0, sys::RESOLVE_NO_SYMLINKS)?;
    sys::attach_mount(node.as_fd(), mount_point.as_fd())
}

fn unless_present(created: io::Result<()>) -> io::Result<()> {
    match created {
        Err(error) if error.raw_os_error() == Some(libc::EEXIST) => Ok(()),
        other => other,
    }
}

/// Creates a private devpts with group 5, which is `tty` everywhere. Omits the group if the user namespace does not map
/// it.
pub(crate) fn new_devpts() -> io::Result<OwnedFd> {
    let attributes = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC;
    match sys::new_mount("devpts", "source=devpts,newinstance,ptmxmode=0666,mode=0620,gid=5", attributes) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            sys::new_mount("devpts", "source=devpts,newinstance,ptmxmode=0666,mode=0620", attributes)
        }
        done => done,
    }
}

fn make_device(root: &SafeRoot, device: &Device) -> io::Result<()> {
    let path = lexical(&device.path);
    let (parent, name) = path.rsplit_once('/').ok_or_else(|| io::Error::from_raw_os_error(libc::EINVAL))?;
    let parent = root.make_directory(if parent.is_empty() { "/" } else { parent })?;
    let kind = match device.kind {
        'b' => libc::S_IFBLK,
        'p' => libc::S_IFIFO,
        _ => libc::S_IFCHR,
    };
    let mode = if device.mode == 0 { 0o666 } else { device.mode & 0o7777 };
    sys::mknodat(parent.as_fd(), name, kind | mode, libc::makedev(device.major, device.minor))?;
    sys::chownat(parent.as_fd(), name, device.uid, device.gid)
}
