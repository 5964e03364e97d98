//! Safely resolves paths inside a root filesystem that a container controls.
//!
//! No symbolic link, `..` or rename race may lead outside a container's file system. The kernel resolves paths
//! (`openat2` with `RESOLVE_IN_ROOT`) and this module keeps only descriptors, so the file that was checked is the file
//! that is used. Magic links (`/proc/self/fd/…`) are rejected.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use crate::sys;

const INSIDE: u64 = sys::RESOLVE_IN_ROOT | sys::RESOLVE_NO_MAGICLINKS;
/// The maximum number of missing entries and dangling links that are handled while resolving one path.
const MAX_STEPS: u32 = 512;
pub(crate) const NETWORK_FILES: [&str; 3] = ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf"];

/// A root directory that confines every path resolved through it.
#[derive(Debug)]
pub struct SafeRoot {
    dir: OwnedFd,
    /// Keeps a private mount namespace alive, when the root lives in one.
    _namespace: Option<OwnedFd>,
}

impl SafeRoot {
    /// Opens the directory at `path` as a root. The path itself must be trusted.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self::from_fd(sys::openat2(sys::CWD, path, libc::O_PATH | libc::O_DIRECTORY, 0, 0)?))
    }

    #[must_use]
    pub fn from_fd(dir: OwnedFd) -> Self {
        Self { dir, _namespace: None }
    }

    /// Creates a root that holds `namespace` open, which keeps the root's mounts alive.
    #[must_use]
    pub fn with_namespace(dir: OwnedFd, namespace: OwnedFd) -> Self {
        Self { dir, _namespace: Some(namespace) }
    }

    /// Opens `path`, resolving symbolic links inside the root. `flags` has the same meaning as in `open(2)`.
    pub fn open_file(&self, path: impl AsRef<Path>, flags: i32, mode: u32) -> io::Result<OwnedFd> {
        sys::openat2(self.dir.as_fd(), inside(path.as_ref()), flags, mode, INSIDE)
    }

    /// Returns a handle to the file at `path`, without opening the file for reading.
    pub fn handle(&self, path: impl AsRef<Path>) -> io::Result<OwnedFd> {
        self.open_file(path, libc::O_PATH, 0)
    }

    /// Returns a handle to `path` itself, even when it is a symbolic link.
    pub fn handle_nofollow(&self, path: impl AsRef<Path>) -> io::Result<OwnedFd> {
        self.open_file(path, libc::O_PATH | libc::O_NOFOLLOW, 0)
    }

    /// Opens the directory `path`. Fails if any component is a symbolic link.
    pub fn real_directory(&self, path: impl AsRef<Path>) -> io::Result<OwnedFd> {
        let resolve = INSIDE | sys::RESOLVE_NO_SYMLINKS;
        sys::openat2(self.dir.as_fd(), inside(path.as_ref()), libc::O_PATH | libc::O_DIRECTORY, 0, resolve)
    }

    /// Reads a small regular file; anything else (fifo, device, directory) and
    /// anything longer than `limit` is an error.
    pub fn read(&self, path: impl AsRef<Path>, limit: u64) -> io::Result<Vec<u8>> {
        let fd = self.open_file(path, libc::O_RDONLY | libc::O_NONBLOCK | libc::O_NOCTTY, 0)?;
        let stat = sys::fstat(fd.as_fd())?;
        if stat.st_mode & libc::S_IFMT != libc::S_IFREG {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
        }
        let mut bytes = Vec::new();
        File::from(fd).take(limit + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > limit {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "file too large"));
        }
        Ok(bytes)
    }

    /// Returns the text of `/etc/passwd` and of `/etc/group`. A missing or masked file is empty. A file that cannot be
    /// read is an error, because its users would otherwise silently get the group of root.
    pub fn read_accounts(&self) -> Result<[String; 2], String> {
        use io::ErrorKind::{InvalidInput, NotADirectory, NotFound};
        const LARGEST: u64 = 16 << 20;
        let text = |path: &str| match self.read(path, LARGEST) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidInput) => {
                Ok(String::new())
            }
            Err(error) => Err(format!("could not read the container's /{path}: {error}")),
        };
        Ok([text("etc/passwd")?, text("etc/group")?])
    }

    /// Opens the directory `path`, creating missing components with mode 0755, even behind a dangling link.
    pub fn make_directory(&self, path: impl AsRef<Path>) -> io::Result<OwnedFd> {
        self.make(path.as_ref(), Entry::Directory, &mut 0)
    }

    /// Returns a handle to the file `path`. If it is missing, creates an empty file and its parent directories.
    pub fn make_file(&self, path: impl AsRef<Path>) -> io::Result<OwnedFd> {
        self.make(path.as_ref(), Entry::File, &mut 0)
    }

    /// Returns a handle to the mount point for `source`, and creates the mount point if it is missing.
    ///
    /// Symbolic links are followed, except when `path` is one of the `NETWORK_FILES` in `/etc` and is itself a link.
    /// Such a link usually points into `/run`. If it were followed, a later mount on `/run` would hide the file, and a
    /// build would leave a mount point in its layer.
    pub fn make_mount_point(&self, path: &str, source: BorrowedFd<'_>) -> io::Result<OwnedFd> {
        if sys::fstat(source)?.st_mode & libc::S_IFMT == libc::S_IFDIR {
            self.make_directory(path)
        } else if NETWORK_FILES.contains(&path) {
            self.handle_nofollow(path).or_else(|_| self.make_file(path))
        } else {
            self.make_file(path)
        }
    }

    fn make(&self, path: &Path, entry: Entry, steps: &mut u32) -> io::Result<OwnedFd> {
        let path = inside(path);
        let open = || match entry {
            Entry::Directory => self.open_file(path, libc::O_PATH | libc::O_DIRECTORY, 0),
            Entry::File => self.handle(path),
        };
        match open() {
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            done => return done,
        }
        *steps += 1;
        if *steps > MAX_STEPS {
            return Err(io::Error::from_raw_os_error(libc::ENAMETOOLONG));
        }
        let parent = path.parent().unwrap_or(Path::new(""));
        let directory = self.make(parent, Entry::Directory, steps)?;
        // A path that ends in `..` exists by now.
        let Some(name) = path.file_name() else { return open() };
        match entry.create(directory.as_fd(), name) {
            Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {
                // If it is not a link, another container has just created it.
                if let Ok(link) = sys::readlinkat(directory.as_fd(), name) {
                    return self.make(&parent.join(link), entry, steps);
                }
            }
            created => created?,
        }
        open()
    }
}

#[derive(Clone, Copy)]
enum Entry {
    Directory,
    File,
}

impl Entry {
    fn create(self, directory: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
        let flags = libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW | libc::O_WRONLY;
        match self {
            Self::Directory => sys::mkdirat(directory, name, 0o755),
            Self::File => sys::openat2(directory, name, flags, 0o644, INSIDE).map(drop),
        }
    }
}

impl AsFd for SafeRoot {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.dir.as_fd()
    }
}

/// Makes a path relative to the root, as `openat2` requires. The root itself becomes ".".
fn inside(path: &Path) -> &Path {
    let path = path.strip_prefix("/").unwrap_or(path);
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn root() -> (tempfile::TempDir, SafeRoot) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("root")).unwrap();
        std::fs::write(dir.path().join("canary"), "host").unwrap();
        let root = SafeRoot::open(&dir.path().join("root")).unwrap();
        (dir, root)
    }

    #[test]
    fn links_and_dots_stay_inside() {
        let (dir, root) = root();
        symlink(dir.path().join("canary"), dir.path().join("root/absolute")).unwrap();
        symlink("../canary", dir.path().join("root/relative")).unwrap();
        for path in ["absolute", "relative", "../canary", "/../../canary"] {
            assert!(root.read(path, 100).is_err(), "{path}");
        }
        root.make_file("relative").unwrap();
        assert_eq!(std::fs::read(dir.path().join("root/canary")).unwrap(), b"");
        root.make_directory("../../a/b").unwrap();
        assert!(dir.path().join("root/a/b").is_dir());
        assert!(!dir.path().join("a").exists());
    }

    #[test]
    fn nothing_is_made_through_a_link_to_the_outside() {
        let (dir, root) = root();
        symlink(dir.path(), dir.path().join("root/out")).unwrap();
        root.make_file("out/new").unwrap();
        assert!(dir.path().join("root").join(inside(dir.path())).join("new").is_file());
        assert!(!dir.path().join("new").exists());
    }

    #[test]
    fn endless_paths_are_errors() {
        let (dir, root) = root();
        symlink("missing/../circle", dir.path().join("root/circle")).unwrap();
        assert_eq!(root.make_directory("circle").unwrap_err().raw_os_error(), Some(libc::ELOOP));
        assert_eq!(
            root.make_directory("d/".repeat(600)).unwrap_err().raw_os_error(),
            Some(libc::ENAMETOOLONG)
        );
    }

    #[test]
    fn a_fifo_or_magic_link_is_not_read() {
        let (dir, root) = root();
        let status = std::process::Command::new("mkfifo").arg(dir.path().join("root/fifo")).status().unwrap();
        assert!(status.success());
        assert!(root.read("fifo", 100).is_err());
        let proc = SafeRoot::open(Path::new("/proc")).unwrap();
        assert!(proc.handle("self/fd/0").is_err());
        assert!(proc.handle("self/root/etc").is_err());
    }

    #[test]
    fn an_exchanged_directory_never_leads_out() {
        let (dir, root) = root();
        std::fs::create_dir(dir.path().join("root/d")).unwrap();
        symlink("/", dir.path().join("root/l")).unwrap();
        std::fs::create_dir(dir.path().join("outside")).unwrap();
        let base = dir.path().to_owned();
        let swapper = std::thread::spawn(move || {
            for _ in 0..3000 {
                let _ = std::fs::rename(base.join("root/d"), base.join("root/x"));
                let _ = std::fs::rename(base.join("root/l"), base.join("root/d"));
                let _ = std::fs::rename(base.join("root/d"), base.join("root/l"));
                let _ = std::fs::rename(base.join("root/x"), base.join("root/d"));
            }
        });
        let target = format!("d{}/outside/made", dir.path().display());
        while !swapper.is_finished() {
            let _ = root.make_file(&target);
        }
        swapper.join().unwrap();
        assert!(!dir.path().join("outside/made").exists());
    }
}
