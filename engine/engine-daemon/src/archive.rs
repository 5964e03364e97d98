//! `docker cp`, `docker export` and `docker diff`: access to a container's files from the host.
//!
//! The kernel resolves every path inside the container's root, so symbolic links cannot escape, even if the container
//! changes them concurrently.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine_core::record::Record;
use engine_core::spec::file_mount;
use engine_core::timestamp::Nanos;
use engine_core::{Error, Result, mounts};
use engine_image::archive::{
    ExtractOptions, NoWatch, PackMode, Reader, Writer, check_depth, decompress, extract, pack, pack_entry,
};
use engine_image::pipe::{PipeReader, PipeWriter};
use engine_image::{Change, Writable};
use engine_runtime::SafeRoot;
use engine_runtime::spec::Mount;

use super::Daemon;
use super::container::Container;

/// How an archive is unpacked into a container.
#[derive(Default)]
#[non_exhaustive]
pub struct Extract {
    /// Whether to refuse to replace a directory with a non-directory, and the reverse.
    pub keep_folders: bool,
    /// Whether the container's user owns all extracted files, regardless of the owners in the archive.
    pub as_user: bool,
}

/// The metadata of a path in a container.
#[non_exhaustive]
pub struct PathStat {
    pub name: String,
    pub size: i64,
    /// The mode as in `stat`, including the file type.
    pub mode: u32,
    pub mtime: Nanos,
    /// The absolute target of a symbolic link, as seen in the container. Empty for other files.
    pub link_target: String,
}

impl Daemon {
    /// Opens the file system, including volumes, of a running or stopped container, in order to look up `path`.
    /// Blocking.
    ///
    /// The runtime's mounts are not included: `/proc` and `/sys` are empty, as in Docker.
    fn root_of(&self, container: &Container, path: &str) -> Result<SafeRoot> {
        let mounts_dir = container.dir.join("mounts");
        if let Some(program) = container.program() {
            let live = program.root()?;
            return match meets_runtime(&live, path) {
                true => Ok(program.mount_storage(&self.kept_mounts(container), &mounts_dir)?),
                false => Ok(live),
            };
        }
        // The volumes need to be held only during this call. Afterwards, the returned handle's mount namespace keeps
        // them mounted.
        let mounts = container.record().mounts.clone();
        let _held = self.hold_volumes(&mounts)?;
        let writable = self.writable(container)?;
        Ok(engine_runtime::mount_root(
            &super::resolve::overlay(&writable, false),
            &self.kept_mounts(container),
            &mounts_dir,
        )?)
    }

    /// Returns the container's volumes and bind mounts and, once it has run, its network files.
    fn kept_mounts(&self, container: &Container) -> Vec<Mount> {
        let record = container.record().clone();
        let there = record.mounts.iter().filter(|m| !m.is_tmpfs() && m.source.exists());
        let mut mounts: Vec<Mount> = there.filter_map(|m| self.user_mount(m).ok()).collect();
        for (name, target) in
            [("hosts", "/etc/hosts"), ("hostname", "/etc/hostname"), ("resolv.conf", "/etc/resolv.conf")]
        {
            let source = container.dir.join(name);
            if source.exists() && !mounts.iter().any(|m| m.target == target) {
                mounts.push(file_mount(&source, target, record.host.readonly_rootfs));
            }
        }
        // Parents before children.
        mounts.sort_by_key(|m| m.target.split('/').count());
        mounts
    }

    /// Returns the metadata of a path. `shown` is the name by which the user referred to the container. Blocking.
    pub fn path_stat(&self, container: &Container, shown: &str, path: &str) -> Result<PathStat> {
        let root = self.root_of(container, path)?;
        stat_in(&root, path).map_err(|e| not_found(&e, path, shown))
    }

    /// Writes a tar of a path in the container. Blocking.
    pub fn pack_path(
        &self,
        container: &Container,
        shown: &str,
        path: &str,
        out: &mut PipeWriter,
    ) -> Result<()> {
        let root = self.root_of(container, path)?;
        let requested = RequestedPath::new(path);
        let mut tar = Writer::new(out);
        let wrong = |e: std::io::Error| not_found(&e, path, shown);
        let (parent, name) = if requested.through {
            resolve_parent_and_name(&root, &requested.absolute).map_err(wrong)?
        } else {
            let (parent, name) = split(&requested.absolute);
            (parent.to_owned(), name.to_owned())
        };
        let directory = open_dir(&root, &parent).map_err(wrong)?;
        let own = if name.as_os_str().is_empty() { OsStr::new(".") } else { name.as_os_str() };
        check_depth(directory.as_fd(), own, OsStr::new(&requested.name))?;
        pack_entry(directory.as_fd(), own, OsStr::new(&requested.name), &mut tar)?;
        self.check_files_exist(container)?;
        tar.finish()?;
        self.emit_container(container, "archive-path");
        Ok(())
    }

    /// Unpacks an archive into a directory of a container. This call blocks.
    pub fn extract_into(
        &self,
        container: &Container,
        shown: &str,
        path: &str,
        how: Extract,
        archive: PipeReader,
    ) -> Result<()> {
        let Extract { keep_folders, as_user } = how;
        let root = self.root_of(container, path)?;
        let absolute = mounts::clean(path);
        let directory = match open_dir(&root, Path::new(&absolute)) {
            Ok(directory) => directory,
            Err(e) if e.raw_os_error() == Some(libc::ENOTDIR) => {
                return Err(Error::bad("extraction point is not a directory"));
            }
            Err(e) => return Err(not_found(&e, path, shown)),
        };
        check_writable(&root, directory.as_fd(), container.record().host.readonly_rootfs)?;
        let (_, plain) = decompress(archive).map_err(|e| Error::bad(e.to_string()))?;
        let user = container.record().config.user.clone();
        // Unless the container's user is both requested and set, the files keep the owners recorded in the archive.
        let owner = if as_user && !user.is_empty() { Some(owner_in(&root, &user)?) } else { None };
        let options = ExtractOptions { keep_folders, owner, ..ExtractOptions::default() };
        extract(directory.as_fd(), &mut Reader::new(plain, NoWatch), &options).map_err(|e| {
            // A directory in place of a file, or the reverse, is the client's mistake.
            if keep_folders { Error::bad(e.to_string()) } else { Error::internal(e.to_string()) }
        })?;
        self.emit_container(container, "extract-to-dir");
        Ok(())
    }

    /// Writes a tar of the container's whole file system, without volumes. Blocking.
    pub fn export(&self, container: &Container, out: &mut PipeWriter) -> Result<()> {
        let writable = self.writable(container)?;
        let tree = self.store.view(&writable)?;
        let mut tar = Writer::new(out);
        check_depth(tree.as_fd(), OsStr::new("."), OsStr::new(""))?;
        pack(tree.as_fd(), PackMode::Tree, &mut tar)?;
        self.check_files_exist(container)?;
        tar.finish()?;
        self.emit_container(container, "export");
        Ok(())
    }

    /// Fails if the container's files are being removed. A removal does not wait for a client that is still reading an
    /// archive of those files. Without this check, the client could receive a truncated archive that looks complete.
    fn check_files_exist(&self, container: &Container) -> Result<()> {
        self.writable(container).map(drop)
    }

    /// Lists how the container's files differ from its image. Blocking.
    pub fn changes(&self, container: &Container) -> Result<Vec<Change>> {
        Ok(self.store.changes(&*self.writable(container)?)?)
    }

    pub(crate) fn writable(&self, container: &Container) -> Result<Arc<Writable>> {
        self.store
            .writable(&container.id)
            .ok_or_else(|| Error::internal("the container's file system is gone"))
    }

    /// Returns the size in bytes of the writable layer and of all layers together. This call blocks.
    pub fn sizes(&self, record: &Record) -> Result<(u64, u64)> {
        let own = match self.store.writable(&record.id) {
            Some(writable) => self.store.writable_size(&writable)?,
            None => 0,
        };
        let image = record.image_id.parse().ok().and_then(|id| self.store.image(&id));
        Ok((own, own + image.map_or(0, |i| i.size)))
    }
}

/// Whether a path in a running container is inside one of the runtime's mounts, or contains such a mount. The runtime
/// mounts only at `/proc`, `/sys` and `/dev`, but other paths are resolved and checked too, because a symbolic link may
/// lead there from anywhere.
fn meets_runtime(live: &SafeRoot, path: &str) -> bool {
    const PROC: i64 = 0x9fa0;
    const SYSFS: i64 = 0x6265_6572;
    let path = mounts::clean(path);
    if ["/proc", "/sys"].iter().any(|top| Path::new(&path).starts_with(top)) {
        return true;
    }
    let found = |path: &str| {
        let handle = live.handle(path).ok()?;
        let kind = engine_shim::sys::file_system_magic(handle.as_fd()).ok()?;
        let stat = rustix::fs::fstat(&handle).ok()?;
        Some((kind, stat.st_dev, stat.st_ino))
    };
    // If the path does not exist, the caller's own lookup reports the error.
    let Some((kind, device, inode)) = found(&path) else { return false };
    let is_top = found("/").is_some_and(|top| (top.1, top.2) == (device, inode));
    is_top || matches!(kind, PROC | SYSFS) || found("/dev").is_some_and(|dev| dev.1 == device)
}

/// Checks that a client may write to a directory. A symbolic link cannot bypass this check, because the file system is
/// identified from the open directory instead of a path.
fn check_writable(root: &SafeRoot, directory: BorrowedFd<'_>, readonly_rootfs: bool) -> Result<()> {
    let top = open_dir(root, Path::new("/"))?;
    let device =
        |fd: BorrowedFd<'_>| rustix::fs::fstat(fd).map(|stat| stat.st_dev).map_err(std::io::Error::from);
    if device(directory)? == device(top.as_fd())? {
        return match readonly_rootfs {
            true => Err(Error::forbidden("container rootfs is marked read-only")),
            false => Ok(()),
        };
    }
    let mount = rustix::fs::fstatvfs(directory).map_err(std::io::Error::from)?;
    match mount.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        true => Err(Error::forbidden("mounted volume is marked read-only")),
        false => Ok(()),
    }
}

/// Resolves the container's user to a UID and GID, using the container's own account files.
fn owner_in(root: &SafeRoot, user: &str) -> Result<(u32, u32)> {
    let found =
        root.read_accounts().and_then(|[passwd, group]| engine_shim::user::owner(user, &passwd, &group));
    found.map_err(Error::internal)
}

/// A container path from a client. A trailing slash or dot means that a final symbolic link is followed.
struct RequestedPath {
    absolute: String,
    through: bool,
    /// The name of the path in the archive.
    name: String,
}

impl RequestedPath {
    fn new(path: &str) -> RequestedPath {
        let absolute = mounts::clean(path);
        let bare = path.trim_end_matches('/');
        let is_dot = bare == "." || bare.ends_with("/.");
        let name = match split(&absolute).1.to_string_lossy() {
            // A trailing `.` selects the directory's contents, so the archive omits the directory's name.
            _ if is_dot => ".".into(),
            name if name.is_empty() => "/".into(),
            name => name.into_owned(),
        };
        RequestedPath { through: is_dot || path.ends_with('/'), absolute, name }
    }
}

fn not_found(error: &std::io::Error, path: &str, shown: &str) -> Error {
    match error.raw_os_error() {
        Some(libc::ENOTDIR) => Error::internal(format!("lstat {path}: not a directory")),
        Some(libc::ENOENT | libc::ELOOP) => {
            Error::missing(format!("Could not find the file {path} in container {shown}"))
        }
        _ => Error::internal(format!("{path}: {error}")),
    }
}

/// Splits a normalised absolute path into its parent directory and its last component.
fn split(path: &str) -> (&Path, &Path) {
    let path = Path::new(path);
    let name = path.file_name().map_or(Path::new(""), Path::new);
    (path.parent().unwrap_or(Path::new("/")), name)
}

fn open_dir(root: &SafeRoot, path: &Path) -> std::io::Result<OwnedFd> {
    root.open_file(path, libc::O_RDONLY | libc::O_DIRECTORY, 0)
}

/// Follows a final symbolic link inside the container, and returns the target's directory and name.
fn resolve_parent_and_name(root: &SafeRoot, path: &str) -> std::io::Result<(PathBuf, PathBuf)> {
    let mut path = path.to_owned();
    for _ in 0..40 {
        let handle = root.handle_nofollow(&path)?;
        if rustix::fs::fstat(&handle)?.st_mode & libc::S_IFMT != libc::S_IFLNK {
            let (parent, name) = split(&path);
            return Ok((parent.to_owned(), name.to_owned()));
        }
        path = follow(&handle, &path)?;
    }
    Err(std::io::Error::from_raw_os_error(libc::ELOOP))
}

fn follow(link: &OwnedFd, path: &str) -> std::io::Result<String> {
    let target = rustix::fs::readlinkat(link, "", Vec::new())?;
    let target = target.to_string_lossy().into_owned();
    let whole =
        if target.starts_with('/') { target } else { format!("{}/{target}", split(path).0.display()) };
    Ok(mounts::clean(&whole))
}

fn stat_in(root: &SafeRoot, path: &str) -> std::io::Result<PathStat> {
    let RequestedPath { absolute, through, name } = RequestedPath::new(path);
    let handle = if through { root.handle(&absolute)? } else { root.handle_nofollow(&absolute)? };
    let stat = rustix::fs::fstat(&handle)?;
    if through && stat.st_mode & libc::S_IFMT != libc::S_IFDIR {
        return Err(std::io::Error::from_raw_os_error(libc::ENOTDIR));
    }
    let is_link = stat.st_mode & libc::S_IFMT == libc::S_IFLNK;
    Ok(PathStat {
        name,
        size: stat.st_size,
        mode: stat.st_mode,
        mtime: stat.st_mtime * 1_000_000_000 + i64::try_from(stat.st_mtime_nsec).unwrap_or(0),
        link_target: if is_link { follow(&handle, &absolute)? } else { String::new() },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_seen_from_inside() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/f"), "abc").unwrap();
        std::os::unix::fs::symlink("/etc", dir.path().join("l")).unwrap();
        std::os::unix::fs::symlink("../../../../etc/passwd", dir.path().join("out")).unwrap();
        let root = SafeRoot::open(dir.path()).unwrap();
        assert_eq!(stat_in(&root, "/l/f").unwrap().size, 3);
        let link = stat_in(&root, "/l").unwrap();
        assert_eq!((link.link_target.as_str(), link.name.as_str()), ("/etc", "l"));
        assert!(stat_in(&root, "/l/").unwrap().mode & libc::S_IFMT == libc::S_IFDIR);
        assert!(root.handle("/out").is_err());
        assert!(stat_in(&root, "/etc/f/").is_err());
        assert_eq!(resolve_parent_and_name(&root, "/l").unwrap(), (PathBuf::from("/"), PathBuf::from("etc")));
    }
}
