//! Initialises mounts from the image: the files of a new volume, and the mode of a tmpfs.

use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use engine_core::record::Mounted;
use engine_core::{Error, Result};
use engine_data::volumes::{Backing, Volume};
use engine_image::archive::{ExtractOptions, NoWatch, PackMode, Reader, Writer, extract, pack};
use engine_image::dirfd;
use rustix::fs::{AtFlags, Mode, OFlags};

use super::{Daemon, staging};

impl Daemon {
    /// Copies the image's files into a volume's directory, provided that the directory is empty. Returns whether
    /// anything was copied.
    pub(crate) fn copy_up(&self, id: &str, mount: &Mounted, directory: &Path) -> Result<bool> {
        let wrong = |error: std::io::Error| {
            // Permission is denied, for example, by an NFS server that maps root to `nobody`.
            let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied;
            let hint = if is_denied { "; the mount option `nocopy` leaves the volume as it is" } else { "" };
            Error::internal(format!(
                "failed to copy the image's {} into volume {}: {error}{hint}",
                mount.target, mount.name
            ))
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let top = rustix::fs::open(directory, flags, Mode::empty()).map_err(|e| wrong(e.into()))?;
        // Skip a subpath that does not exist. The error is reported when the container starts.
        let Some(volume_dir) = part_of(top, &mount.subpath) else { return Ok(false) };
        // Recover from an interrupted copy only in a plain directory volume. Other volumes may be shared with another
        // engine, whose copy may still be in progress.
        let is_ours =
            self.volumes.get(&mount.name).is_some_and(|volume| volume.backing() == Backing::Directory);
        if is_ours {
            staging::settle(volume_dir.as_fd()).map_err(wrong)?;
        }
        let is_empty = dirfd::entries(volume_dir.as_fd()).map_err(wrong)?.is_empty();
        if !is_empty {
            return Ok(false);
        }
        let Some(writable) = self.store.writable(id) else { return Ok(false) };
        let root = self.store.view(&writable)?;
        let inside = Path::new(mount.target.trim_start_matches('/'));
        let source = match dirfd::open_directory_in(root.as_fd(), inside) {
            Ok(source) => source,
            Err(error) if error.kind() == std::io::ErrorKind::NotADirectory && mount.anonymous => {
                return Err(Error::internal(format!(
                    "cannot mount volume over existing file, file exists {}",
                    mount.target
                )));
            }
            Err(_) => return Ok(false),
        };
        let has_files = !dirfd::entries(source.as_fd()).map_err(wrong)?.is_empty();
        let copy = |target: BorrowedFd<'_>| {
            copy_tree(source.as_fd(), target)?;
            copy_owner_and_mode(source.as_fd(), volume_dir.as_fd())
        };
        let copied = if is_ours && has_files {
            staging::fill(volume_dir.as_fd(), copy)
        } else {
            copy(volume_dir.as_fd())
        };
        copied.map_err(wrong)?;
        Ok(has_files)
    }

    /// Creates a volume as a copy of a directory of any image, unless the volume exists. Blocking.
    pub(crate) fn seed_volume(&self, volume: Volume, image: &str, path: &str) -> Result<()> {
        /// The owner of the image's mount, in place of a container's id. Only one volume is seeded at a time.
        const OWNER: &str = "seed";
        let name = volume.name.clone();
        let is_new = self.volumes.seed(volume, |directory| {
            let images = self.store.lease();
            let id = images.lookup(image)?.id.to_string();
            // An engine that was killed may have left another image mounted.
            self.unmount_images(OWNER);
            let copied = self.mount_image(OWNER, 0, &id).and_then(|root| {
                let source = dirfd::open_directory_in(File::open(root)?.as_fd(), Path::new(path))?;
                let target = File::open(directory)?;
                copy_tree(source.as_fd(), target.as_fd())?;
                Ok(copy_owner_and_mode(source.as_fd(), target.as_fd())?)
            });
            self.unmount_images(OWNER);
            copied
        })?;
        if is_new {
            self.emit_volume("create", &name);
        }
        Ok(())
    }

    pub(super) fn image_has_directory(&self, id: &str, path: &str) -> Result<bool> {
        let Some(writable) = self.store.writable(id) else { return Ok(false) };
        let root = self.store.view(&writable)?;
        Ok(dirfd::open_directory_in(root.as_fd(), Path::new(path.trim_start_matches('/'))).is_ok())
    }

    /// Sets the mode of a tmpfs to the mode of the directory that it covers, unless the user gave a mode. This keeps
    /// `--tmpfs /run` from being world-writable. Mounts in `/dev`, `/proc` and `/sys` are left unchanged.
    ///
    /// This function must run when the container is created. Later the mount point always exists, so there is no way to
    /// tell whether the directory came from the image.
    pub(super) fn inherit_mode(&self, id: &str, mount: &mut Mounted) -> Result<()> {
        let has_mode = mount.data.split(',').any(|option| option.starts_with("mode="));
        let is_of_image =
            !["/dev", "/proc", "/sys"].iter().any(|top| Path::new(&mount.target).starts_with(top));
        if !is_of_image || has_mode {
            return Ok(());
        }
        let Some(writable) = self.store.writable(id) else {
            return Ok(());
        };
        let root = self.store.view(&writable)?;
        let inside = Path::new(mount.target.trim_start_matches('/'));
        if let Ok(covered) = dirfd::open_directory_in(root.as_fd(), inside) {
            let mode = rustix::fs::fstat(covered).map_err(std::io::Error::from)?.st_mode & 0o7777;
            let separator = if mount.data.is_empty() { "" } else { "," };
            mount.data = format!("mode={mode:o}{separator}{}", mount.data);
        }
        Ok(())
    }
}

/// Opens a subdirectory of a volume, resolving symbolic links within the volume.
fn part_of(volume: OwnedFd, subpath: &str) -> Option<OwnedFd> {
    if subpath.is_empty() {
        return Some(volume);
    }
    let part = dirfd::open_directory_in(volume.as_fd(), Path::new(subpath)).ok()?;
    rustix::fs::openat(part, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()
}

fn copy_tree(source: BorrowedFd<'_>, target: BorrowedFd<'_>) -> std::io::Result<()> {
    const PIPE_CAPACITY: usize = 64 * 1024;
    let (reader, writer) = std::io::pipe()?;
    std::thread::scope(|scope| {
        let packer = scope.spawn(move || {
            let mut out = Writer::new(BufWriter::with_capacity(PIPE_CAPACITY, writer));
            pack(source, PackMode::Tree, &mut out)?;
            out.finish()?.flush()
        });
        let mut tar = Reader::new(BufReader::with_capacity(PIPE_CAPACITY, reader), NoWatch);
        let extracted = extract(target, &mut tar, &ExtractOptions::default());
        drop(tar);
        let packed = packer.join().map_err(|_| std::io::Error::other("the packer panicked"))?;
        extracted.and(packed)
    })
}

fn copy_owner_and_mode(source: BorrowedFd<'_>, target: BorrowedFd<'_>) -> std::io::Result<()> {
    let stat = rustix::fs::fstat(source)?;
    let owner = (rustix::fs::Uid::from_raw(stat.st_uid), rustix::fs::Gid::from_raw(stat.st_gid));
    rustix::fs::chownat(target, "", Some(owner.0), Some(owner.1), AtFlags::EMPTY_PATH)?;
    Ok(rustix::fs::fchmod(target, Mode::from_raw_mode(stat.st_mode & 0o7777))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_are_copied_with_links() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        std::fs::create_dir(from.path().join("d")).unwrap();
        std::fs::write(from.path().join("d/f"), "hi").unwrap();
        std::os::unix::fs::symlink("/nowhere", from.path().join("l")).unwrap();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let open = |directory: &Path, how| rustix::fs::open(directory, flags | how, Mode::empty()).unwrap();
        copy_tree(open(from.path(), OFlags::PATH).as_fd(), open(to.path(), OFlags::empty()).as_fd()).unwrap();
        assert_eq!(std::fs::read(to.path().join("d/f")).unwrap(), b"hi");
        assert_eq!(std::fs::read_link(to.path().join("l")).unwrap(), Path::new("/nowhere"));
    }
}
