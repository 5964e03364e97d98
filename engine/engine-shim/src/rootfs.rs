//! Builds the container's file system, inside its new mount namespace.
//!
//! Nothing is mounted by path. Every target is first opened inside the new root ([`SafeRoot`]), and the mount is then
//! moved onto that handle. Another container therefore cannot redirect a mount by swapping a symbolic link in a shared
//! volume. `/proc`, `/sys` and `/dev` are mounted only on real directories.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use crate::failure::{During, Failure, SETUP};
use crate::rootpath::SafeRoot;
use crate::spec::{Mount, MountKind, Namespace, Propagation, Rootfs, Spec};
use crate::sys::{
    self, MOUNT_ATTR_NODEV, MOUNT_ATTR_NOEXEC, MOUNT_ATTR_NOSUID, MOUNT_ATTR_RDONLY, attach_mount,
    clone_tree, new_mount, set_mount_attributes,
};
use crate::{devices, mount_order, user_mounts};

pub(crate) const HARDENED: u64 = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC;

/// The handles to the finished root that later steps need.
pub(crate) struct Built {
    pub root: SafeRoot,
    /// The terminal's master, to be given to the shim.
    pub terminal: Option<Terminal>,
}

pub(crate) struct Terminal {
    pub master: OwnedFd,
    pub slave: OwnedFd,
}

/// Detached copies of the sources of bind mounts. They are taken before the shim changes the propagation type of the
/// root mount.
pub(crate) struct Sources {
    mounts: Vec<Option<OwnedFd>>,
    /// Another container's `/dev/shm`.
    shm: Option<OwnedFd>,
}

impl Sources {
    pub(crate) fn open(spec: &Spec) -> Result<Self, Failure> {
        let open = |mount: &Mount| match mount.kind {
            MountKind::Tmpfs => Ok(None),
            MountKind::Bind => open_source(mount).map(Some),
        };
        let mounts = spec.mounts.iter().map(open).collect::<Result<_, _>>()?;
        let shm_of = spec.standard_mounts.shm_of.as_deref();
        let shm = shm_of.map(|namespace| sys::clone_tree_of(namespace, "/dev/shm")).transpose();
        Ok(Self { mounts, shm: shm.during(|| "mounting /dev/shm".into())? })
    }
}

/// The detached mounts that every root is built from.
pub(crate) struct Base {
    tree: OwnedFd,
    /// The container's view of each cgroup hierarchy, v1 first.
    cgroups: Vec<OwnedFd>,
}

impl Base {
    /// Opens the root and the cgroup mounts. `may_attach` means that this process has its own mount namespace and may
    /// use a temporary mount point.
    pub(crate) fn open(spec: &Spec, may_attach: bool) -> Result<Self, Failure> {
        let tree = open_root(&spec.rootfs, may_attach)?;
        let shown = if spec.standard_mounts.cgroup { crate::cgroup::shown(spec) } else { Vec::new() };
        let cgroups =
            shown.into_iter().map(|dir| clone_tree(sys::CWD, dir, false)).collect::<io::Result<_>>();
        Ok(Self { tree, cgroups: cgroups.during(mounting_cgroups)? })
    }
}

/// Returns a detached copy of a bind mount's source.
pub fn open_source(mount: &Mount) -> Result<OwnedFd, Failure> {
    if !mount.subpath.is_empty() {
        return open_subpath(mount);
    }
    clone_tree(sys::CWD, &mount.source, !mount.non_recursive)
        .during(|| format!("error mounting \"{}\" to rootfs at \"{}\"", mount.source.display(), mount.target))
}

/// Opens a subpath of a volume. The opened handle is mounted, so concurrent changes by other containers cannot redirect
/// the mount.
fn open_subpath(mount: &Mount) -> Result<OwnedFd, Failure> {
    let shown = mount.source.join(&mount.subpath);
    let top = sys::openat2(sys::CWD, &mount.source, libc::O_PATH | libc::O_DIRECTORY, 0, 0);
    let top = top.during(|| format!("opening {}", mount.source.display()))?;
    let within = sys::RESOLVE_BENEATH | sys::RESOLVE_NO_MAGICLINKS;
    let part = sys::openat2(top.as_fd(), &mount.subpath, libc::O_PATH, 0, within).map_err(|error| {
        let what = match error.raw_os_error() {
            Some(libc::EXDEV) => "path concatenation escapes the base directory".to_owned(),
            _ => format!("cannot access path {}: {error}", shown.display()),
        };
        Failure::new(SETUP, what)
    })?;
    clone_tree(part.as_fd(), "", true)
        .during(|| format!("error mounting \"{}\" to rootfs at \"{}\"", shown.display(), mount.target))
}

/// Builds the root on top of `mount_point` (a directory of the shim's own) and makes
/// it the current directory, ready for the pivot.
pub(crate) fn build(
    spec: &Spec,
    base: Base,
    mut sources: Sources,
    mount_point: &Path,
) -> Result<Built, Failure> {
    let Base { tree, cgroups } = base;
    let mount_point = sys::openat2(sys::CWD, mount_point, libc::O_PATH | libc::O_DIRECTORY, 0, 0)
        .during(|| format!("opening {}", mount_point.display()))?;
    attach_mount(tree.as_fd(), mount_point.as_fd()).during(|| "attaching the root file system".into())?;
    sys::fchdir(tree.as_fd()).during(|| "entering the root file system".into())?;
    let root = SafeRoot::from_fd(tree);
    let proc = mount_proc(&root)?;
    // Set the sysctls before anything is mounted over parts of `/proc`.
    set_sysctls(spec, &proc)?;
    drop(proc);
    mount_sys(spec, &root, cgroups)?;
    // `None` if `/dev` is a directory of the host, in which nothing may be created.
    let mut dev = None;
    if !is_replaced(spec, "/dev") {
        let own = devices::mount_dev(&root)?;
        mount_dev_children(spec, &own, sources.shm)?;
        dev = Some(own);
    }
    let mut readonly_tmpfs = Vec::new();
    for index in mount_order(&root, &spec.mounts) {
        let mount = &spec.mounts[index];
        let tree = user_mounts::attach(&root, mount, sources.mounts[index].take())?;
        if mount.kind == MountKind::Tmpfs {
            if lexical(&mount.target) == "/dev" {
                dev = Some(standard_target(&root, "dev")?);
            }
            readonly_tmpfs.extend(mount.readonly.then_some(tree));
        }
    }
    let terminal = spec.process.tty.then(|| open_terminal(&root)).transpose()?;
    if let Some(dev) = &dev {
        devices::populate(spec, &root, dev)?;
    }
    if let Some(terminal) = &terminal {
        match &dev {
            Some(dev) => devices::bind_console(dev, &terminal.slave),
            None => devices::cover_console(spec, &root, &terminal.slave),
        }
        .during(|| "making /dev/console".into())?;
    }
    for path in &spec.readonly_paths {
        make_readonly(&root, path)?;
    }
    for path in &spec.masked_paths {
        mask(&root, path, dev.as_ref())?;
    }
    make_cwd(&root, &spec.process.cwd)?;
    for tmpfs in readonly_tmpfs {
        set_mount_attributes(tmpfs.as_fd(), MOUNT_ATTR_RDONLY, 0, false)
            .during(|| "making a tmpfs read-only".into())?;
    }
    if spec.readonly_rootfs {
        set_mount_attributes(root.as_fd(), MOUNT_ATTR_RDONLY, 0, false)
            .during(|| "making the root read-only".into())?;
    }
    Ok(Built { root, terminal })
}

/// Returns whether a user's mount replaces the standard mount at `target`.
pub(crate) fn is_replaced(spec: &Spec, target: &str) -> bool {
    spec.mounts.iter().any(|mount| mount.target.trim_end_matches('/') == target)
}

/// Returns the root file system as a detached mount.
pub fn mount_root(rootfs: &Rootfs) -> Result<OwnedFd, Failure> {
    open_root(rootfs, true)
}

fn open_root(rootfs: &Rootfs, may_attach: bool) -> Result<OwnedFd, Failure> {
    let tree = match rootfs {
        Rootfs::Dir { path } => clone_tree(sys::CWD, path, true)
            .during(|| format!("opening the root file system {}", path.display()))?,
        Rootfs::Overlay { lower, upper, work, volatile } => {
            crate::overlay::mount_with(lower, upper, work, *volatile, may_attach)
                .during(|| "mounting the overlay".into())?
        }
    };
    set_mount_attributes(tree.as_fd(), 0, libc::MS_PRIVATE, true)
        .during(|| "making the root private".into())?;
    Ok(tree)
}

fn mount_proc(root: &SafeRoot) -> Result<OwnedFd, Failure> {
    let target = standard_target(root, "proc")?;
    let proc = new_mount("proc", "source=proc", HARDENED).during(|| "mounting proc".into())?;
    attach_mount(proc.as_fd(), target.as_fd()).during(|| "mounting proc to rootfs at \"/proc\"".into())?;
    Ok(proc)
}

/// Creates and opens `/proc`, `/sys` or `/dev`, without following symbolic links.
pub(crate) fn standard_target(root: &SafeRoot, name: &str) -> Result<OwnedFd, Failure> {
    let refused = || {
        Failure::new(SETUP, format!("filesystem {name:?} must be mounted on ordinary directory \"/{name}\""))
    };
    match sys::mkdirat(root.as_fd(), name, 0o755) {
        Err(error) if error.raw_os_error() != Some(libc::EEXIST) => {
            return Err(Failure::io(format!("making /{name}"), &error));
        }
        _ => {}
    }
    root.real_directory(name).map_err(|_| refused())
}

fn mount_sys(spec: &Spec, root: &SafeRoot, cgroups: Vec<OwnedFd>) -> Result<(), Failure> {
    let target = standard_target(root, "sys")?;
    let readonly = if spec.standard_mounts.writable_sys { 0 } else { MOUNT_ATTR_RDONLY };
    let sysfs = match new_mount("sysfs", "source=sysfs", HARDENED | readonly) {
        // A user namespace that shares the host's network namespace cannot mount a new sysfs, so bind-mount the host's
        // `/sys`.
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => clone_tree(sys::CWD, "/sys", true)
            .and_then(|tree| set_mount_attributes(tree.as_fd(), HARDENED | readonly, 0, true).map(|()| tree)),
        done => done,
    }
    .during(|| "mounting sysfs".into())?;
    attach_mount(sysfs.as_fd(), target.as_fd()).during(|| "mounting sysfs to rootfs at \"/sys\"".into())?;
    if spec.standard_mounts.cgroup { mount_cgroups(spec, &sysfs, cgroups, readonly) } else { Ok(()) }
}

fn mounting_cgroups() -> String {
    "mounting cgroup to rootfs at \"/sys/fs/cgroup\"".to_owned()
}

fn mount_cgroups(
    spec: &Spec,
    sysfs: &OwnedFd,
    mut trees: Vec<OwnedFd>,
    readonly: u64,
) -> Result<(), Failure> {
    let Ok(target) = sys::openat2(sysfs.as_fd(), "fs/cgroup", libc::O_PATH | libc::O_DIRECTORY, 0, 0) else {
        return Ok(());
    };
    let during = mounting_cgroups;
    let own = |tree: OwnedFd| {
        set_mount_attributes(tree.as_fd(), HARDENED | readonly, libc::MS_PRIVATE, false).during(during)?;
        Ok::<_, Failure>(tree)
    };
    if spec.cgroup.v1.is_empty() {
        let Some(unified) = trees.pop() else { return Ok(()) };
        let tree = match spec.namespaces.cgroup {
            Namespace::New => new_mount("cgroup2", "source=cgroup", HARDENED | readonly).during(during)?,
            _ => own(unified)?,
        };
        return attach_mount(tree.as_fd(), target.as_fd()).during(during);
    }
    let tmpfs = new_mount("tmpfs", "source=tmpfs,mode=755", HARDENED).during(during)?;
    attach_mount(tmpfs.as_fd(), target.as_fd()).during(during)?;
    for (dir, tree) in spec.cgroup.v1.iter().chain(&spec.cgroup.v2).zip(trees) {
        let Some(name) = hierarchy_name(dir, &spec.cgroup.path) else { continue };
        sys::mkdirat(tmpfs.as_fd(), &name, 0o755).during(during)?;
        let mount_point = sys::openat2(tmpfs.as_fd(), name.as_str(), libc::O_PATH, 0, 0).during(during)?;
        attach_mount(own(tree)?.as_fd(), mount_point.as_fd()).during(during)?;
        for part in name.split(',').filter(|part| *part != name) {
            let _ = sys::symlinkat(&name, tmpfs.as_fd(), part);
        }
    }
    set_mount_attributes(tmpfs.as_fd(), readonly, 0, false).during(during)
}

/// Returns a hierarchy's name, such as `cpu,cpuacct` for the directory `/sys/fs/cgroup/cpu,cpuacct/docker/ID` and the
/// path `/docker/ID`.
fn hierarchy_name(dir: &Path, path: &str) -> Option<String> {
    crate::cgroup::hierarchy_root(dir, path)?.file_name().map(|name| name.to_string_lossy().into_owned())
}

fn mount_dev_children(spec: &Spec, dev: &OwnedFd, shared_shm: Option<OwnedFd>) -> Result<(), Failure> {
    let replaced = |target: &str| is_replaced(spec, target);
    let child = |name: &str| {
        sys::mkdirat(dev.as_fd(), name, 0o755)
            .and_then(|()| sys::openat2(dev.as_fd(), name, libc::O_PATH | libc::O_DIRECTORY, 0, 0))
            .during(|| format!("making /dev/{name}"))
    };
    let pts = child("pts")?;
    if !replaced("/dev/pts") {
        let devpts = devices::new_devpts().during(|| "mounting devpts".into())?;
        attach_mount(devpts.as_fd(), pts.as_fd()).during(|| "mounting devpts".into())?;
    }
    if !replaced("/dev/shm") && !spec.standard_mounts.no_shm {
        let shm = child("shm")?;
        let shared = match &spec.standard_mounts.shm_from {
            Some(source) => Some(clone_tree(sys::CWD, source, false)),
            None => shared_shm.map(Ok),
        };
        let tree = match shared {
            Some(tree) => {
                tree.and_then(|tree| set_mount_attributes(tree.as_fd(), HARDENED, 0, false).map(|()| tree))
            }
            None => new_shm(spec),
        }
        .during(|| "mounting /dev/shm".into())?;
        attach_mount(tree.as_fd(), shm.as_fd()).during(|| "mounting /dev/shm".into())?;
    }
    if !replaced("/dev/mqueue") {
        let mount_point = child("mqueue")?;
        let mqueue = if spec.standard_mounts.host_mqueue {
            clone_tree(sys::CWD, "/dev/mqueue", false)
        } else {
            new_mount("mqueue", "source=mqueue", HARDENED)
        };
        // A kernel without mqueue, or a host that never mounted it: go without.
        if let Ok(mqueue) = mqueue {
            attach_mount(mqueue.as_fd(), mount_point.as_fd()).during(|| "mounting /dev/mqueue".into())?;
        }
    }
    Ok(())
}

pub(crate) fn new_shm(spec: &Spec) -> io::Result<OwnedFd> {
    let size = if spec.standard_mounts.shm_size == 0 { 64 << 20 } else { spec.standard_mounts.shm_size };
    new_mount("tmpfs", &format!("source=shm,mode=1777,size={size}"), HARDENED)
}

/// Opens both ends of a new terminal from the container's `/dev/pts`.
pub(crate) fn open_terminal(root: &SafeRoot) -> Result<Terminal, Failure> {
    const DEVPTS_MAGIC: i64 = 0x1cd1;
    let devpts = root.handle("dev/pts").during(|| "opening /dev/pts".into())?;
    let during = || "opening a terminal".to_owned();
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_NOFOLLOW;
    let resolve = sys::RESOLVE_NO_SYMLINKS | sys::RESOLVE_NO_XDEV;
    let master = sys::openat2(devpts.as_fd(), "ptmx", flags, 0, resolve).during(during)?;
    let stat = sys::fstat(master.as_fd()).during(during)?;
    let magic = sys::file_system_magic(master.as_fd()).during(during)?;
    if magic != DEVPTS_MAGIC || stat.st_rdev != libc::makedev(5, 2) {
        return Err(Failure::new(SETUP, "opening a terminal: /dev/pts is not a devpts file system"));
    }
    let slave = sys::open_terminal_peer(master.as_fd()).during(during)?;
    Ok(Terminal { master, slave })
}

/// Normalises `.`, `..` and repeated slashes without accessing the file system.
pub(crate) fn lexical(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

pub fn propagation_flags(propagation: Propagation) -> (std::ffi::c_ulong, bool) {
    match propagation {
        Propagation::Private => (libc::MS_PRIVATE, false),
        Propagation::Rprivate => (libc::MS_PRIVATE, true),
        Propagation::Slave => (libc::MS_SLAVE, false),
        Propagation::Rslave => (libc::MS_SLAVE, true),
        Propagation::Shared => (libc::MS_SHARED, false),
        Propagation::Rshared => (libc::MS_SHARED, true),
    }
}

fn make_readonly(root: &SafeRoot, path: &str) -> Result<(), Failure> {
    let during = || format!("making {path} read-only");
    let Some(target) = existing(root, path).during(during)? else { return Ok(()) };
    let tree = clone_tree(target.as_fd(), "", true).during(during)?;
    set_mount_attributes(tree.as_fd(), MOUNT_ATTR_RDONLY, 0, true).during(during)?;
    attach_mount(tree.as_fd(), target.as_fd()).during(during)
}

/// Masks a file with a null device that the shim created, or a directory with an empty read-only tmpfs. The image's
/// `/dev/null` is never trusted.
fn mask(root: &SafeRoot, path: &str, dev: Option<&OwnedFd>) -> Result<(), Failure> {
    let during = || format!("masking {path}");
    let Some(target) = existing(root, path).during(during)? else { return Ok(()) };
    let stat = sys::fstat(target.as_fd()).during(during)?;
    let cover = if stat.st_mode & libc::S_IFMT == libc::S_IFDIR {
        new_mount("tmpfs", "source=tmpfs,nr_blocks=1,nr_inodes=1", MOUNT_ATTR_RDONLY)
    } else {
        null_mount(dev)
    };
    attach_mount(cover.during(during)?.as_fd(), target.as_fd()).during(during)
}

fn null_mount(dev: Option<&OwnedFd>) -> io::Result<OwnedFd> {
    let null = match dev {
        Some(dev) => {
            sys::openat2(dev.as_fd(), "null", libc::O_PATH | libc::O_NOFOLLOW, 0, sys::RESOLVE_NO_SYMLINKS)?
        }
        None => sys::openat2(sys::CWD, "/dev/null", libc::O_PATH | libc::O_NOFOLLOW, 0, 0)?,
    };
    let stat = sys::fstat(null.as_fd())?;
    if stat.st_mode & libc::S_IFMT != libc::S_IFCHR || stat.st_rdev != libc::makedev(1, 3) {
        return Err(io::Error::other("/dev/null is not the null device"));
    }
    clone_tree(null.as_fd(), "", false)
}

fn existing(root: &SafeRoot, path: &str) -> io::Result<Option<OwnedFd>> {
    match root.handle(path) {
        Ok(fd) => Ok(Some(fd)),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates the working directory if it is missing, as Docker does.
fn make_cwd(root: &SafeRoot, cwd: &str) -> Result<(), Failure> {
    if cwd.is_empty() || cwd == "/" {
        return Ok(());
    }
    match root.make_directory(cwd) {
        Ok(_) => Ok(()),
        // These errors are left to the later `chdir`, which reports them in Docker's wording.
        Err(error)
            if matches!(
                error.raw_os_error(),
                Some(libc::ELOOP | libc::ENOTDIR | libc::EROFS | libc::ENOENT | libc::EACCES | libc::EPERM)
            ) =>
        {
            Ok(())
        }
        Err(error) => Err(Failure::io(format!("mkdir {cwd}"), &error)),
    }
}

/// Writes the spec's sysctls through `proc`, a handle to the container's own procfs. This works even if something has
/// been mounted over `/proc`.
pub(crate) fn set_sysctls(spec: &Spec, proc: &OwnedFd) -> Result<(), Failure> {
    for (key, value) in &spec.sysctl {
        let path = format!("sys/{}", sysctl_path(key));
        let during = |what: &str| format!("error during container init: {what} /proc/{path}");
        let resolve = sys::RESOLVE_NO_XDEV | sys::RESOLVE_NO_SYMLINKS | sys::RESOLVE_IN_ROOT;
        let file = sys::openat2(proc.as_fd(), path.as_str(), libc::O_WRONLY, 0, resolve)
            .during(|| during("open"))?;
        sys::write(file.as_fd(), value.as_bytes()).during(|| during("write"))?;
    }
    Ok(())
}

/// Converts a key such as `net.ipv4.conf.eth0/100.forwarding` to a path. Dots separate names, and a slash stands for a
/// dot within a name.
fn sysctl_path(key: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        c => c,
    };
    key.chars().map(swap).collect()
}

/// Returns the null device of the finished root, for standard streams.
pub(crate) fn open_null(root: &SafeRoot, flags: i32) -> io::Result<OwnedFd> {
    let fd = root.open_file("dev/null", flags | libc::O_NOCTTY | libc::O_NONBLOCK, 0)?;
    let stat = sys::fstat(fd.as_fd())?;
    if stat.st_rdev != libc::makedev(1, 3) || stat.st_mode & libc::S_IFMT != libc::S_IFCHR {
        return Err(io::Error::other("/dev/null of the container is not the null device"));
    }
    Ok(fd)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_keep_their_names() {
        let name = |dir: &str, path: &str| hierarchy_name(Path::new(dir), path);
        assert_eq!(name("/sys/fs/cgroup/cpu,cpuacct/docker/abc", "/docker/abc").unwrap(), "cpu,cpuacct");
        assert_eq!(name("/sys/fs/cgroup/memory/x", "/x").unwrap(), "memory");
    }

    #[test]
    fn paths_are_worked_out_on_paper() {
        assert_eq!(lexical("/a/./b//../c/"), "/a/c");
        assert_eq!(lexical("../../proc/x/.."), "/proc");
    }

    #[test]
    fn sysctls_have_files() {
        assert_eq!(sysctl_path("net.ipv4.ip_forward"), "net/ipv4/ip_forward");
        assert_eq!(sysctl_path("net.ipv4.conf.eth0/100.forwarding"), "net/ipv4/conf/eth0.100/forwarding");
    }
}
