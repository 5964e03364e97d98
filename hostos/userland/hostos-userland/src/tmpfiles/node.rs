//! Represents a path as an open directory and a name. This program runs as root in directories that users can modify.
//! It therefore never follows a symlink through which one user could reach another user's files.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Error, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use unit_file::glob;

/// The maximum number of symlinks in one path, as in the kernel.
const MAX_LINKS: usize = 40;

/// The maximum depth of a directory walk. Each level keeps a descriptor open.
const MAX_DEPTH: usize = 256;

pub(super) struct Root {
    directory: Node,
}

/// An open handle to a file of any type, which is unaffected by renames.
pub(super) struct Node {
    file: File,
    pub(super) metadata: Metadata,
    depth: usize,
}

impl Node {
    /// Returns a path that always refers to this open file.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    /// Returns the entry `name` of this directory, if there is one. A symbolic link is not followed.
    pub(super) fn child(&self, name: &OsStr) -> io::Result<Option<Self>> {
        if self.depth >= MAX_DEPTH {
            return Err(Error::other(format!("more than {MAX_DEPTH} levels of directories")));
        }
        match File::options()
            .read(true)
            .custom_flags(libc::O_PATH | libc::O_NOFOLLOW)
            .open(self.path().join(name))
        {
            Ok(file) => Ok(Some(Self { metadata: file.metadata()?, file, depth: self.depth + 1 })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists the names of the entries, if this node is a directory.
    pub(super) fn names(&self) -> io::Result<Vec<OsString>> {
        if !self.metadata.is_dir() {
            return Ok(Vec::new());
        }
        // Listing must not make a directory look used.
        let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::CLOEXEC;
        let open = |flags| rustix::fs::open(self.path(), flags, rustix::fs::Mode::empty());
        let mut names = Vec::new();
        for entry in
            rustix::fs::Dir::new(open(flags | rustix::fs::OFlags::NOATIME).or_else(|_| open(flags))?)?
        {
            let name: OsString =
                std::os::unix::ffi::OsStringExt::from_vec(entry?.file_name().to_bytes().to_vec());
            names.extend((name != "." && name != "..").then_some(name));
        }
        names.sort();
        Ok(names)
    }

    /// Returns whether `child` is on another filesystem or is a mount point.
    pub(super) fn is_left_by(&self, child: &Self) -> bool {
        let mount = |node: &Self| {
            let flags = rustix::fs::AtFlags::EMPTY_PATH;
            rustix::fs::statx(&node.file, "", flags, rustix::fs::StatxFlags::MNT_ID)
                .map(|it| it.stx_mnt_id)
                .ok()
        };
        self.metadata.dev() != child.metadata.dev() || mount(self) != mount(child)
    }
}

impl Root {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { directory: Node { metadata: file.metadata()?, file, depth: 0 } })
    }

    /// Returns the parent directory of `path` and the final name, or `None` if the parent is missing and `create` is
    /// false.
    pub(super) fn parent<'a>(&self, path: &'a Path, create: bool) -> io::Result<Option<(Node, &'a OsStr)>> {
        let (parent, name) = path.parent().zip(path.file_name()).unwrap_or((path, OsStr::new(".")));
        Ok(self.follow(parent, create)?.map(|parent| (parent, name)))
    }

    /// Resolves `path`. A symlink that a user controls may lead only to that user's files.
    pub(super) fn follow(&self, path: &Path, create: bool) -> io::Result<Option<Node>> {
        let steps = |path: &Path| -> Vec<OsString> {
            let steps = path
                .components()
                .rev()
                .filter(|step| !matches!(step, Component::RootDir | Component::CurDir));
            steps.map(|step| step.as_os_str().to_owned()).collect()
        };
        let mut left = steps(path);
        let mut way = Vec::<Node>::new();
        let mut links = 0;
        let mut owner = 0;
        while let Some(name) = left.pop() {
            if name == ".." {
                way.pop();
                continue;
            }
            let here = way.last().unwrap_or(&self.directory);
            if owner != 0 && here.metadata.uid() != owner && create && here.child(&name)?.is_none() {
                return Err(unsafe_path(owner));
            }
            let is_new = create && fs::create_dir(here.path().join(&name)).is_ok();
            let Some(next) = here.child(&name)? else {
                return if create {
                    Err(Error::other(format!("cannot create {}", name.display())))
                } else {
                    Ok(None)
                };
            };
            if is_new && next.metadata.is_dir() && next.metadata.uid() == 0 {
                fs::set_permissions(next.path(), fs::Permissions::from_mode(0o755))?;
            }
            if next.metadata.is_symlink() {
                links += 1;
                if links > MAX_LINKS {
                    return Err(Error::from_raw_os_error(libc::ELOOP));
                }
                owner = [owner, here.metadata.uid(), next.metadata.uid()]
                    .into_iter()
                    .find(|id| *id != 0)
                    .unwrap_or(0);
                let target = PathBuf::from(nix::fcntl::readlinkat(&next.file, "")?);
                if target.is_absolute() {
                    way.clear();
                }
                left.extend(steps(&target));
            } else {
                way.push(next);
            }
        }
        let found = way.pop().map_or_else(|| self.directory.child(OsStr::new(".")), |node| Ok(Some(node)))?;
        if owner != 0 && found.as_ref().is_some_and(|node| node.metadata.uid() != owner) {
            return Err(unsafe_path(owner));
        }
        Ok(found)
    }

    /// Returns the paths that a glob pattern expands to.
    pub(super) fn matching(&self, pattern: &str) -> Vec<PathBuf> {
        pattern.split('/').skip(1).fold(vec![PathBuf::from("/")], |paths, part| {
            let below = |path: &PathBuf| {
                if !glob::is_pattern(part) {
                    return vec![path.join(part)];
                }
                let names = self.follow(path, false).ok().flatten().and_then(|node| node.names().ok());
                let matches =
                    |name: &str| glob::matches(part, name) && name.starts_with('.') == part.starts_with('.');
                names
                    .iter()
                    .flatten()
                    .filter(|name| matches(&name.to_string_lossy()))
                    .map(|it| path.join(it))
                    .collect()
            };
            paths.iter().flat_map(below).collect()
        })
    }
}

fn unsafe_path(user: u32) -> Error {
    Error::other(format!("unsafe path: user {user} controls a link on the way to another user's file"))
}
