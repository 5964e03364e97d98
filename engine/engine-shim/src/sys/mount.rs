//! The descriptor-based mount API, and `mount(2)` for operations that the API lacks.

use std::ffi::{CStr, OsStr, c_ulong};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags,
};

use super::{CWD, check, fchdir, openat2, setns};

pub const MOUNT_ATTR_RDONLY: u64 = 0x1;
pub const MOUNT_ATTR_NOSUID: u64 = 0x2;
pub const MOUNT_ATTR_NODEV: u64 = 0x4;
pub const MOUNT_ATTR_NOEXEC: u64 = 0x8;

/// Creates a context for a new file system of this type.
pub fn fsopen(kind: &str) -> io::Result<OwnedFd> {
    Ok(rustix::mount::fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?)
}

pub fn fsconfig_string(fs: &OwnedFd, key: &str, value: impl AsRef<OsStr>) -> io::Result<()> {
    Ok(rustix::mount::fsconfig_set_string(fs, key, value.as_ref())?)
}

pub fn fsconfig_flag(fs: &OwnedFd, key: &str) -> io::Result<()> {
    Ok(rustix::mount::fsconfig_set_flag(fs, key)?)
}

/// Creates the file system that the context describes, and returns it as a detached mount.
pub fn fsmount(fs: &OwnedFd, attributes: u64) -> io::Result<OwnedFd> {
    rustix::mount::fsconfig_create(fs)?;
    let attributes = MountAttrFlags::from_bits_retain(attributes as u32);
    Ok(rustix::mount::fsmount(fs, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

/// Returns a detached mount of a new file system with `key=value` or `flag` options.
pub fn new_mount(kind: &str, options: &str, attributes: u64) -> io::Result<OwnedFd> {
    let fs = fsopen(kind)?;
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some((key, value)) => fsconfig_string(&fs, key, value)?,
            None => fsconfig_flag(&fs, option)?,
        }
    }
    fsmount(&fs, attributes)
}

/// Clones a mount from another mount namespace. The kernel clones only mounts of the current namespace, so this thread
/// temporarily enters the other namespace. The calling thread must not share its root directory with other threads, and
/// that directory must be the root of its mount namespace.
pub fn clone_tree_of(namespace: &Path, path: &str) -> io::Result<OwnedFd> {
    let open = |path: &Path, flags: i32| openat2(CWD, path, flags, 0, 0);
    let own = open(Path::new("/proc/thread-self/ns/mnt"), libc::O_RDONLY)?;
    let theirs = open(namespace, libc::O_RDONLY)?;
    let here = open(Path::new("."), libc::O_PATH | libc::O_DIRECTORY)?;
    setns(theirs.as_fd(), libc::CLONE_NEWNS)?;
    let tree = clone_tree(CWD, path, false);
    setns(own.as_fd(), libc::CLONE_NEWNS)?;
    fchdir(here.as_fd())?;
    tree
}

/// Returns a detached copy of the mount at `path`. If `path` is empty, copies the mount at `dir` itself.
pub fn clone_tree(dir: BorrowedFd<'_>, path: impl AsRef<Path>, recursive: bool) -> io::Result<OwnedFd> {
    let path = path.as_ref();
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    flags.set(OpenTreeFlags::AT_RECURSIVE, recursive);
    flags.set(OpenTreeFlags::AT_EMPTY_PATH, path.as_os_str().is_empty());
    Ok(rustix::mount::open_tree(dir, path, flags)?)
}

/// Attaches a detached mount at the opened target.
pub fn attach_mount(mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(rustix::mount::move_mount(mount, c"", target, c"", flags)?)
}

#[repr(C)]
#[derive(Default)]
struct MountAttr {
    set: u64,
    clear: u64,
    propagation: u64,
    userns: u64,
}

/// Sets a mount's attributes and propagation type, such as `MS_PRIVATE`. A propagation of 0 leaves the type unchanged.
pub fn set_mount_attributes(
    mount: BorrowedFd<'_>,
    set: u64,
    propagation: c_ulong,
    recursive: bool,
) -> io::Result<()> {
    let attr = MountAttr { set, propagation, ..MountAttr::default() };
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    let empty = c"";
    // SAFETY: attr and the path outlive the call; the size is that of the struct.
    check(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            empty.as_ptr(),
            flags,
            &raw const attr,
            size_of::<MountAttr>(),
        )
    })
    .map(drop)
}

/// Calls `mount(2)`, for operations that the descriptor-based API lacks.
pub fn mount(source: &CStr, target: &CStr, kind: &CStr, flags: c_ulong, data: &CStr) -> io::Result<()> {
    Ok(rustix::mount::mount(source, target, kind, MountFlags::from_bits_retain(flags as u32), data)?)
}

/// Changes propagation of the whole tree this process sees.
pub fn set_root_propagation(flags: c_ulong) -> io::Result<()> {
    mount(c"none", c"/", c"", flags, c"")
}

/// Makes the current directory the root and drops the old root.
pub fn pivot_to_current_directory() -> io::Result<()> {
    rustix::process::pivot_root(c".", c".")?;
    detach(c".")?;
    std::env::set_current_dir("/")
}

/// Unmounts `path` lazily. The mount is released when its last user closes it.
pub fn detach(path: &CStr) -> io::Result<()> {
    Ok(rustix::mount::unmount(path, UnmountFlags::DETACH)?)
}
