//! Applies a [`MountPlan`] in a child process. It builds the file system tree in a staging directory, restricts it, and
//! makes it the root.
//!
//! Paths are opened without following symlinks. This breaks no valid path, because the plan contains resolved paths:
//! any symlink must have appeared after planning.
#![allow(unsafe_code, reason = "mount_setattr has no safe form")]

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::mount::{MountAttrFlags, MoveMountFlags, OpenTreeFlags};
use units_core::mount_plan::{MountPlan, Node, Request, Source, Step};

const NONE: Option<&str> = None;

/// Moves this process into the requested tree, and clears its umask. All units share the directory `scratch`.
pub(crate) fn enter(request: &Request, scratch: &Path) -> Result<(), String> {
    rustix::process::umask(Mode::empty());
    let staging = Staging::new(scratch).map_err(failed("prepare", scratch))?;
    unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE))
        .map_err(|error| format!("could not create a namespace: {error}"))?;
    let plan = request.plan(&inspect)?;
    staging.fill(&plan)?;
    staging.restrict(&plan)?;
    staging.become_root().map_err(failed("change the root to", &plan.root))
}

fn inspect(path: &Path) -> Result<Option<Node>, String> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => return Ok(None),
        result => result.map_err(failed("look at", path))?,
    };
    Ok(Some(match metadata.file_type() {
        kind if kind.is_dir() => Node::Directory,
        kind if kind.is_symlink() => Node::Link(fs::read_link(path).map_err(failed("read", path))?),
        kind if kind.is_char_device() => Node::Device(metadata.rdev()),
        _ => Node::File,
    }))
}

struct Staging {
    root: PathBuf,
    /// An empty file without permissions.
    inaccessible: PathBuf,
}

impl Staging {
    fn new(scratch: &Path) -> io::Result<Self> {
        use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
        fs::DirBuilder::new().recursive(true).mode(0o700).create(scratch.join("root"))?;
        let scratch = scratch.canonicalize()?;
        let inaccessible = scratch.join("inaccessible");
        fs::OpenOptions::new().append(true).create(true).mode(0o000).open(&inaccessible)?;
        Ok(Self { root: scratch.join("root"), inaccessible })
    }

    fn fill(&self, plan: &MountPlan) -> Result<(), String> {
        // Sources are copied first, or a bind of /run would contain the unrestricted staging tree.
        let mut binds = BTreeMap::new();
        for step in &plan.steps {
            if let Step::Mount(path, Source::Bind { from, recursive }) = step {
                binds.insert(path, copy_mounts(from, *recursive).map_err(failed("bind", from))?);
            }
        }
        let root = copy_mounts(&plan.root, true);
        root.and_then(|root| attach(&root, &self.root)).map_err(failed("bind", &plan.root))?;
        for step in &plan.steps {
            match step {
                Step::Create(path, node) => create(&self.at(path), node).map_err(failed("create", path))?,
                Step::Mount(path, source) => {
                    self.mount(&self.at(path), source, binds.get(path)).map_err(failed("mount", path))?;
                }
                other => return Err(format!("{other:?} is not supported")),
            }
        }
        Ok(())
    }

    fn mount(&self, path: &Path, source: &Source, bind: Option<&OwnedFd>) -> io::Result<()> {
        match (source, bind) {
            (Source::Bind { .. }, Some(mounts)) => attach(mounts, path),
            (Source::Tmpfs(options), _) => mount_new("tmpfs", path, options),
            (Source::Proc(options), _) => mount_new("proc", path, &format!("noexec,{options}")),
            (Source::Inaccessible, _) if path.is_dir() => mount_new("tmpfs", path, "noexec,mode=000"),
            (Source::Inaccessible, _) => attach(&copy_mounts(&self.inaccessible, false)?, path),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Applies the plan's restrictions by mounting a restricted clone over each listed subtree. All subtrees are cloned
    /// before any clone is mounted, so no clone inherits the restrictions of its parent. An exempt subtree inside a
    /// restricted subtree thus keeps the host's flags, and no flag has to be cleared.
    fn restrict(&self, plan: &MountPlan) -> Result<(), String> {
        let mut parts = Vec::new();
        for (path, restriction) in &plan.restrictions {
            let mut flags = MountAttrFlags::empty();
            flags.set(MountAttrFlags::MOUNT_ATTR_RDONLY, restriction.read_only);
            flags.set(MountAttrFlags::MOUNT_ATTR_NOEXEC, restriction.no_exec);
            let part = copy_mounts(&self.at(path), true).map_err(failed("bind", path))?;
            add_flags(&part, flags).map_err(failed("restrict", path))?;
            parts.push((path, part));
        }
        parts.iter().try_for_each(|(path, part)| attach(part, &self.at(path)).map_err(failed("mount", path)))
    }

    fn become_root(&self) -> io::Result<()> {
        std::env::set_current_dir(&self.root)?;
        mount(Some("."), "/", NONE, MsFlags::MS_MOVE, NONE)?;
        std::os::unix::fs::chroot(".")
    }

    fn at(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat2(
        CWD,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::NO_SYMLINKS,
    )?)
}

fn create(path: &Path, node: &Node) -> io::Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let parent = open(parent)?;
    let created = match node {
        Node::Directory => rustix::fs::mkdirat(parent, name, 0o755.into()),
        Node::File => rustix::fs::mknodat(parent, name, FileType::RegularFile, 0o644.into(), 0),
        Node::Device(number) => {
            rustix::fs::mknodat(parent, name, FileType::CharacterDevice, 0o666.into(), *number)
        }
        Node::Link(target) => rustix::fs::symlinkat(target, parent, name),
        _ => Err(rustix::io::Errno::NOTSUP),
    };
    match created {
        // Another process has just created the same mount point.
        Err(rustix::io::Errno::EXIST) => Ok(()),
        result => Ok(result?),
    }
}

/// Creates a detached bind mount of `path`.
fn copy_mounts(path: &Path, recursive: bool) -> io::Result<OwnedFd> {
    let mut flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    flags.set(OpenTreeFlags::AT_RECURSIVE, recursive);
    Ok(rustix::mount::open_tree(open(path)?, "", flags)?)
}

fn attach(mounts: &OwnedFd, path: &Path) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(rustix::mount::move_mount(mounts, "", open(path)?, "", flags)?)
}

fn mount_new(filesystem: &str, path: &Path, options: &str) -> io::Result<()> {
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let mut data = Vec::new();
    for option in options.split(',') {
        let negated = option.starts_with("no");
        match option.strip_prefix("no").unwrap_or(option) {
            "suid" => flags.set(MsFlags::MS_NOSUID, negated),
            "dev" => flags.set(MsFlags::MS_NODEV, negated),
            "exec" => flags.set(MsFlags::MS_NOEXEC, negated),
            "atime" => flags.set(MsFlags::MS_NOATIME, negated),
            "relatime" => flags.set(MsFlags::MS_RELATIME, !negated),
            "strictatime" => flags.set(MsFlags::MS_STRICTATIME, !negated),
            _ => data.push(option),
        }
    }
    let point = open(path)?;
    let target = format!("/proc/self/fd/{}", point.as_raw_fd());
    Ok(mount(Some(filesystem), target.as_str(), Some(filesystem), flags, Some(data.join(",").as_str()))?)
}

/// Sets flags on a mount and all its submounts.
fn add_flags(mounts: &OwnedFd, flags: MountAttrFlags) -> io::Result<()> {
    // What to set, what to clear, propagation, user namespace.
    let attributes: [u64; 4] = [flags.bits().into(), 0, 0, 0];
    // SAFETY: the path ends in NUL, the structure has the size that is given, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mounts.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
            attributes.as_ptr(),
            size_of_val(&attributes),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("could not {action} {}: {error}", path.display())
}
