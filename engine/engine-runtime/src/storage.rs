//! Gives `docker cp` access to the layers and volumes of a running or stopped container. The runtime's own mounts
//! (`/proc`, `/sys`, `/dev`) are left out.

use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use engine_shim::failure::Failure;
use engine_shim::rootpath::SafeRoot;
use engine_shim::spec::{Mount, MountKind, Rootfs};
use engine_shim::sys;

use crate::container::Container;
use crate::error::RuntimeError;

/// Where the root file system comes from.
enum Root {
    /// The layers of a root that is not mounted.
    Layers(Rootfs),
    /// The mount namespace of a running container. Its root is reused, because the same layers must not be mounted
    /// twice.
    Of(PathBuf),
}

/// Mounts the root and its volumes in a new mount namespace, which lasts until the returned handle is dropped. This
/// blocks for a few milliseconds.
pub fn mount_root(rootfs: &Rootfs, mounts: &[Mount], mount_point: &Path) -> Result<SafeRoot, RuntimeError> {
    mount(Root::Layers(rootfs.clone()), mounts, mount_point)
}

impl Container {
    /// Mounts the running container's root and the given mounts in a private mount namespace.
    pub fn mount_storage(&self, mounts: &[Mount], mount_point: &Path) -> Result<SafeRoot, RuntimeError> {
        mount(Root::Of(self.namespace("mnt")), mounts, mount_point)
    }
}

fn mount(root: Root, mounts: &[Mount], mount_point: &Path) -> Result<SafeRoot, RuntimeError> {
    let mounts = mounts.to_vec();
    let mount_point = mount_point.to_owned();
    let worker = std::thread::Builder::new()
        .name("mount-root".into())
        .spawn(move || build(&root, &mounts, &mount_point))
        .map_err(|source| failed("thread".into(), source))?;
    worker.join().map_err(|_| failed("thread".into(), io::ErrorKind::Other.into()))?
}

fn failed(path: std::path::PathBuf, source: io::Error) -> RuntimeError {
    RuntimeError::File { action: "mount the root file system at", path, source }
}

fn build(root: &Root, mounts: &[Mount], mount_point: &Path) -> Result<SafeRoot, RuntimeError> {
    let at = |source| failed(mount_point.to_owned(), source);
    // This thread alone changes its namespace, and ends with this function.
    sys::unshare(libc::CLONE_NEWNS).map_err(at)?;
    sys::set_root_propagation(libc::MS_REC | libc::MS_PRIVATE).map_err(at)?;
    let refused = |failure: Failure| RuntimeError::Start { code: failure.code, message: failure.message };
    let tree = match root {
        Root::Layers(rootfs) => engine_shim::mount_root(rootfs).map_err(refused)?,
        Root::Of(namespace) => sys::clone_tree_of(namespace, "/").map_err(at)?,
    };
    let target = sys::openat2(sys::CWD, mount_point, libc::O_PATH | libc::O_DIRECTORY, 0, 0).map_err(at)?;
    sys::attach_mount(tree.as_fd(), target.as_fd()).map_err(at)?;
    let root = SafeRoot::from_fd(tree.try_clone().map_err(at)?);
    let ordered = engine_shim::mount_order(&root, mounts).into_iter().map(|index| &mounts[index]);
    for mount in ordered.filter(|mount| mount.kind == MountKind::Bind) {
        let source = engine_shim::open_source(mount).map_err(refused)?;
        let target = root.make_mount_point(&mount.target, source.as_fd());
        let target = target.map_err(|source| failed(mount.target.clone().into(), source))?;
        if mount.readonly {
            sys::set_mount_attributes(source.as_fd(), sys::MOUNT_ATTR_RDONLY, 0, false).map_err(at)?;
        }
        sys::attach_mount(source.as_fd(), target.as_fd()).map_err(at)?;
    }
    let namespace = sys::openat2(sys::CWD, "/proc/thread-self/ns/mnt", libc::O_RDONLY, 0, 0).map_err(at)?;
    Ok(SafeRoot::with_namespace(tree, namespace))
}
