//! A copy in memory of what a login needs: /etc, and the users' authorized keys.
//!
//! After a filesystem error, Linux 6.12 refuses to read any file of that filesystem, and lets only a directory's owner
//! traverse the directory. The copy is then mounted over /etc and /var, so that sshd, sudo and the console's login work
//! by their usual rules. The copy is read-only, so that no program stores data there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etc_files::{Disk, Files, sshd, sudoers};
use hostos_stage1::mounts::{mount_at, mount_virtual};
use nix::mount::MsFlags;

pub(super) const JOURNAL: &str = "/var/log/journal";
const STAGING: &str = "/run/hostos/spare";
/// The directory that is not copied, because its CA bundle is larger than everything else.
const LEFT_OUT: &str = "/etc/ssl/certs";
/// The size limit of one file. sshd and sudo read no larger file.
const LARGEST_FILE: u64 = 1 << 20;
/// The size limit of the whole copy, in which each entry counts as at least a page.
const LARGEST_COPY: u64 = 32 << 20;
/// The size limit of one user's keys, so that no user can fill the whole copy.
const LARGEST_KEYS: u64 = 1 << 20;
const PAGE: u64 = 4096;

#[derive(Default)]
pub(super) struct Spare {
    /// The copied files by path. A directory sorts before its entries.
    entries: BTreeMap<PathBuf, (Metadata, Content)>,
    size: u64,
}

#[derive(Clone)]
enum Content {
    Directory,
    File(Arc<[u8]>),
    Link(PathBuf),
}

impl Spare {
    /// Creates an up-to-date copy, reading only the files that have changed.
    pub(super) fn renewed(&self) -> io::Result<Self> {
        let mut new = Self::default();
        new.add_tree(Path::new("/etc"), self, LARGEST_COPY)?;
        let rules = Recorder::default();
        sshd::Config::read(&rules, sshd::PATH);
        sudoers::Policy::read(&rules);
        for path in rules.paths.take().iter().map(String::as_str).chain([JOURNAL]) {
            new.add_resolved(Path::new(path), self)?;
        }
        new.add(Path::new("/var/run"), self)?;
        for user in passwd_file::users(&Disk.read("/etc/passwd")?) {
            if let Err(error) = new.add_keys(Path::new(&user.home), self) {
                tracing::debug!(user = user.name, %error, "not all keys are copied");
            }
        }
        Ok(new)
    }

    fn add_keys(&mut self, home: &Path, old: &Self) -> io::Result<()> {
        let limit = LARGEST_COPY.min(self.size + LARGEST_KEYS);
        let Some(directory) = self.add_resolved(&home.join(".ssh"), old)? else { return Ok(()) };
        ["authorized_keys", "authorized_keys2", "authorized_keys.d"]
            .iter()
            .try_for_each(|name| self.add_tree(&directory.join(name), old, limit))
    }

    /// Resolves symbolic links in `path`, and adds the resulting file and its parent directories to the copy. Returns
    /// the resolved path, or `None` if the file does not exist.
    fn add_resolved(&mut self, path: &Path, old: &Self) -> io::Result<Option<PathBuf>> {
        let Some(real) = unless_missing(path.canonicalize())? else { return Ok(None) };
        real.ancestors().try_for_each(|path| self.add(path, old))?;
        Ok(Some(real))
    }

    fn add_tree(&mut self, top: &Path, old: &Self, limit: u64) -> io::Result<()> {
        let mut pending = vec![top.to_owned()];
        while let Some(path) = pending.pop() {
            if self.size + pending.len() as u64 * PAGE > limit {
                return Err(io::Error::other(format!("{} is too large", top.display())));
            }
            self.add(&path, old)?;
            if matches!(self.entries.get(&path), Some((_, Content::Directory))) && path != Path::new(LEFT_OUT)
            {
                for entry in fs::read_dir(&path)?.take((LARGEST_COPY / PAGE) as usize) {
                    pending.push(entry?.path());
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, old: &Self) -> io::Result<()> {
        if self.entries.contains_key(path) {
            return Ok(());
        }
        let Some(metadata) = unless_missing(path.symlink_metadata())? else { return Ok(()) };
        let content = match old.entries.get(path) {
            Some((known, content)) if version(known) == version(&metadata) => content.clone(),
            _ if metadata.is_dir() => Content::Directory,
            _ if metadata.is_symlink() => Content::Link(fs::read_link(path)?),
            _ if metadata.is_file() && metadata.len() <= LARGEST_FILE => {
                Content::File(read(path, &metadata)?.into())
            }
            _ => return Ok(()),
        };
        self.size += metadata.len().max(PAGE);
        self.entries.insert(path.to_owned(), (metadata, content));
        Ok(())
    }

    /// Mounts the copy on /etc and /var. Other disks stay at their places below /var.
    pub(super) fn mount(&self) -> Result<(), Box<dyn Error>> {
        if self.entries.is_empty() {
            return Err("there is no copy of /etc".into());
        }
        let staging = Path::new(STAGING);
        let restricted = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        fs::create_dir_all(staging)?;
        mount_virtual("tmpfs", STAGING, restricted, "mode=0755")?;
        self.write(staging)?;
        let mounts = fs::read("/proc/self/mounts")?;
        for path in other_disks(&String::from_utf8_lossy(&mounts)) {
            let target = below(staging, &path);
            // On the failed disk, even the lookup of the mount point may fail.
            if fs::create_dir_all(&target).is_err()
                || mount_at(Some(&path), &target, None, MsFlags::MS_BIND, None).is_err()
            {
                tracing::warn!(path = %path.display(), "a mount is hidden until the restart");
            }
        }
        mount_at(None, staging, None, restricted | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY, None)?;
        for path in ["/var", "/etc"].map(Path::new) {
            mount_at(Some(&below(staging, path)), path, None, MsFlags::MS_BIND | MsFlags::MS_REC, None)?;
        }
        Ok(())
    }

    fn write(&self, root: &Path) -> io::Result<()> {
        // Nobody else may enter while owners and permissions are incomplete.
        let permissions = fs::metadata(root)?.permissions();
        fs::set_permissions(root, fs::Permissions::from_mode(0o700))?;
        for (path, (metadata, content)) in &self.entries {
            // A user may have replaced a directory by a link while it was copied.
            let is_directory = |path| matches!(self.entries.get(path), Some((_, Content::Directory)));
            if path.parent().is_none() || !path.ancestors().skip(1).all(is_directory) {
                continue;
            }
            let target = below(root, path);
            match content {
                Content::Directory => fs::create_dir(&target)?,
                Content::File(bytes) => fs::write(&target, bytes)?,
                Content::Link(to) => symlink(to, &target)?,
            }
            lchown(&target, Some(metadata.uid()), Some(metadata.gid()))?;
            if !metadata.is_symlink() {
                fs::set_permissions(&target, metadata.permissions())?;
            }
        }
        fs::set_permissions(root, permissions)
    }
}

/// Records which files sshd and sudo read. Their configs may include files from outside /etc, and the restrictions in
/// those files must be copied too.
#[derive(Default)]
struct Recorder {
    paths: RefCell<Vec<String>>,
}

impl Files for Recorder {
    fn read(&self, path: &str) -> io::Result<String> {
        self.paths.borrow_mut().push(path.to_owned());
        Disk.read(path)
    }

    fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        Disk.names(directory)
    }
}

/// Reads a file, and fails if its metadata no longer matches `expected`. The in-memory copy takes the file's owner from
/// `expected`, so the contents must come from that same file.
fn read(path: &Path, expected: &Metadata) -> io::Result<Vec<u8>> {
    let file = fs::File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    if version(&file.metadata()?) != version(expected) {
        return Err(io::Error::other(format!("{} is changing", path.display())));
    }
    let mut bytes = Vec::new();
    file.take(LARGEST_FILE).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn version(file: &Metadata) -> (u64, u64, u64, i64, i64) {
    (file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Returns the mount points below /var of all disks and network filesystems other than the state disk.
fn other_disks(mounts: &str) -> Vec<PathBuf> {
    let all = mounts.lines().filter_map(|line| line.split(' ').next().zip(line.split(' ').nth(1)));
    let state = all.clone().find(|(_, at)| *at == "/var").map(|(source, _)| source);
    let disks = all.filter(|(source, _)| source.contains('/') && Some(*source) != state);
    disks.filter(|(_, at)| at.starts_with("/var/")).map(|(_, at)| at.replace("\\040", " ").into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_follows_the_authorized_keys_and_has_no_private_one() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let ssh = home.path().canonicalize()?.join(".ssh");
        fs::create_dir_all(ssh.join("authorized_keys.d"))?;
        for name in ["authorized_keys", "authorized_keys.d/removed", "id_ed25519"] {
            fs::write(ssh.join(name), "old")?;
        }
        let mut old = Spare::default();
        old.add_keys(home.path(), &Spare::default())?;
        assert!(old.entries.contains_key(&ssh.join("authorized_keys.d/removed")));

        fs::remove_file(ssh.join("authorized_keys.d/removed"))?;
        fs::write(ssh.join("authorized_keys"), "newer")?;
        let mut new = Spare::default();
        new.add_keys(home.path(), &old)?;
        let files = new.entries.values().filter_map(|(_, content)| match content {
            Content::File(bytes) => Some(&**bytes),
            _ => None,
        });
        assert_eq!(Vec::from_iter(files), [b"newer"]);
        Ok(())
    }

    #[test]
    fn only_other_disks_keep_their_places() {
        let mounts = "/dev/vda /var ext4\n/dev/vda /var/bound ext4\noverlay /var/lib/docker/a overlay\n\
                      /dev/vdb /var/mnt/a ext4\nnas:/b /var/mnt/b nfs4\n/dev/vdc /run/media/c vfat\n";
        assert_eq!(other_disks(mounts), ["/var/mnt/a", "/var/mnt/b"].map(PathBuf::from));
    }
}
