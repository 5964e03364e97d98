//! A mount namespace with nothing in it, which containers copy instead of the host's.
//!
//! The host's namespace has a mount for each container's network. Starting from that namespace would get slower with
//! every running container, because those mounts are copied and dropped, and because `pivot_root` walks over all
//! processes. The engine therefore creates the empty namespace once and passes it to each shim as stdout. A container's
//! first process opens the host paths it needs as detached mounts, enters a copy of the empty namespace, and mounts its
//! root there. The copy never contains the host's tree.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use crate::failure::Failure;
use crate::pod::PodOptions;
use crate::rootfs::{self, HARDENED};
use crate::rootpath::SafeRoot;
use crate::spec::Spec;
use crate::sys;

const NSFS_MAGIC: i64 = 0x6e73_6673;

/// Creates the empty namespace. `mount_point` may be any directory. Fails on a system where containers could not use
/// the namespace.
pub fn create(mount_point: &Path) -> io::Result<OwnedFd> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || move_this_thread(mount_point))?;
        thread.join().map_err(|_| io::ErrorKind::Other)?
    })
}

fn move_this_thread(mount_point: &Path) -> io::Result<OwnedFd> {
    sys::unshare(libc::CLONE_NEWNS)?;
    sys::set_root_propagation(libc::MS_REC | libc::MS_PRIVATE)?;
    let namespace = sys::openat2(sys::CWD, "/proc/thread-self/ns/mnt", libc::O_RDONLY, 0, 0)?;
    let root = sys::new_mount("tmpfs", "mode=755,size=4k", HARDENED | sys::MOUNT_ATTR_RDONLY)?;
    sys::attach_mount(root.as_fd(), SafeRoot::open(mount_point)?.as_fd())?;
    sys::fchdir(root.as_fd())?;
    sys::pivot_to_current_directory()?;
    // In a chroot, the pivot leaves the mounts outside the chroot in place, and a process that entered the namespace
    // would see them. Enter the namespace again to detect this.
    sys::setns(namespace.as_fd(), libc::CLONE_NEWNS)?;
    if sys::fstat(SafeRoot::open(Path::new("/"))?.as_fd())?.st_dev != sys::fstat(root.as_fd())?.st_dev {
        return Err(io::Error::other("the engine runs in a chroot"));
    }
    // Check that proc can be mounted. In a user namespace, the kernel allows a new proc or sysfs mount only if the
    // host's mount is still present.
    sys::new_mount("proc", "", HARDENED)?;
    Ok(namespace)
}

/// Takes the namespace that the engine passed as stdout, if any, and replaces stdout with `null`.
pub(crate) fn take_inherited(null: &OwnedFd) -> io::Result<Option<OwnedFd>> {
    if sys::file_system_magic(sys::standard(1)).ok() != Some(NSFS_MAGIC) {
        return Ok(None);
    }
    let namespace = sys::take_inherited(1)?;
    sys::dup_to(null.as_fd(), 1)?;
    Ok(Some(namespace))
}

/// Returns whether the container can start from the empty namespace. This requires that its root can be built from
/// [`rootfs::Sources`] and [`rootfs::Base`] alone, without the host's tree.
pub(crate) fn suits(spec: &Spec, pod: Option<&PodOptions>) -> bool {
    let standard = &spec.standard_mounts;
    spec.namespaces.user.is_none()
        && standard.shm_from.is_none()
        && !standard.host_mqueue
        && !rootfs::is_replaced(spec, "/dev")
        && !pod.is_some_and(|pod| pod.sandbox)
}

/// Returns whether using the empty namespace may have caused `failure`, so that the start should be retried from a copy
/// of the host's mount namespace.
///
/// A bind mount of `/` or `/run` can include mount namespaces that are pinned to files, such as snapd's. Attaching such
/// a bind mount fails with `ELOOP`. When the kernel copies the host's namespace, it leaves the pinned namespaces out,
/// so the retry succeeds.
pub(crate) fn may_have_caused(failure: &Failure) -> bool {
    failure.message.ends_with(&sys::errno_text(&io::Error::from_raw_os_error(libc::ELOOP)))
}

/// Moves this process into a private copy of `namespace`.
pub(crate) fn enter_copy(namespace: OwnedFd) -> io::Result<()> {
    sys::setns(namespace.as_fd(), libc::CLONE_NEWNS)?;
    sys::unshare(libc::CLONE_NEWNS)
}
