//! Implements `tar -x`. Unless `-P` is given, neither `..` nor a link can cause a write outside the target directory.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink,
};
use std::path::{Component, Path, PathBuf};

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, makedev, mknod, umask, utimensat};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::sys::time::TimeSpec;
use tar::EntryType;

use super::member::{self, Entry, Member};
use super::{FAILED, Tar, xattrs};
use crate::named;

pub(super) fn run(call: &Tar) -> io::Result<u8> {
    fs::metadata(&call.last_directory).map_err(|error| named(&call.last_directory, &error))?;
    if call.unpacking.to_stdout {
        return member::each(call, |_, entry| io::copy(entry, &mut io::stdout()).map(|_| 0));
    }
    let is_root = nix::unistd::geteuid().is_root();
    let keeps_modes = call.unpacking.preserve_permissions || is_root && !call.unpacking.no_same_permissions;
    // Files are private until they have their owner and mode.
    let mask = umask(Mode::S_IRWXG | Mode::S_IRWXO);
    let mut unpacker = Unpacker {
        call,
        umask: mask,
        mode_mask: if keeps_modes { 0o7777 } else { 0o777 & !mask.bits() },
        restores_owners: is_root && !call.unpacking.no_same_owner,
        directories: Vec::new(),
    };
    let result = member::each(call, |member, entry| unpacker.unpack(member, entry).map(|()| 0));
    umask(mask);
    let code = unpacker.finish_directories();
    Ok(result?.max(code))
}

struct Unpacker<'a> {
    call: &'a Tar,
    umask: Mode,
    mode_mask: u32,
    restores_owners: bool,
    /// The extracted directories, by canonical path. Their attributes are set last, because extracting a file into a
    /// directory changes the directory's modification time, and a restrictive mode could prevent the extraction.
    directories: Vec<(PathBuf, Attributes)>,
}

struct Attributes {
    owner: Option<(u32, u32)>,
    mode: Option<u32>,
    modified: Option<(i64, i64)>,
}

impl Unpacker<'_> {
    fn unpack(&mut self, member: &Member<'_>, entry: &mut Entry<'_, '_>) -> io::Result<()> {
        let path = member.path();
        let attributes = Attributes {
            owner: self.restores_owners.then_some((member.uid, member.gid)),
            mode: (!member.kind.is_symlink()).then_some(member.mode & self.mode_mask),
            modified: (!self.call.unpacking.touch).then_some(member.modified),
        };
        let extended = self.call.xattrs.stored(entry)?;
        self.check_inside(member.directory, &member.name)?;
        if member.kind.is_dir()
            && self.is_directory(member, &path)
            && self.is_inside(member.directory, &path)?
        {
            let options = &self.call.unpacking;
            let is_kept = options.no_overwrite_dir || options.keep_old_files || options.skip_old_files;
            if !is_kept && !path.is_symlink() {
                xattrs::restore(&path, &extended);
                self.directories.push((path.canonicalize()?, attributes));
            }
            return Ok(());
        }
        if path == member.directory {
            return Err(io::Error::other("it would replace the target directory"));
        }
        let original = member.directory.join(&member.link);
        if member.kind.is_hard_link() {
            self.check_inside(member.directory, &member.link)?;
            // A file that was packed twice is a link to itself.
            if original == path {
                return Ok(());
            }
        }
        let is_in_place =
            self.call.unpacking.overwrite && (member.kind.is_file() || member.kind.is_gnu_sparse());
        match path.symlink_metadata() {
            Ok(present) if self.keeps(member, &present)? => return Ok(()),
            Ok(present) if is_in_place && present.is_file() => {
                let mut file = fs::File::options()
                    .write(true)
                    .truncate(true)
                    .custom_flags(libc::O_NOFOLLOW)
                    .open(&path)?;
                io::copy(entry, &mut file)?;
                attributes.apply(&path)?;
                xattrs::restore(&path, &extended);
                return Ok(());
            }
            Ok(present) if present.is_dir() => fs::remove_dir(&path)?,
            Ok(_) => fs::remove_file(&path)?,
            Err(_) => self.create_parents(&path)?,
        }
        let (major, minor) = member::device(entry.header());
        let special = |kind| mknod(&path, kind, Mode::empty(), makedev(major.into(), minor.into()));
        match member.kind {
            EntryType::Link => return fs::hard_link(original, path),
            EntryType::Directory => fs::DirBuilder::new().mode(0o700).create(&path)?,
            EntryType::Symlink => symlink(&member.link, &path)?,
            EntryType::Fifo => special(SFlag::S_IFIFO)?,
            EntryType::Char => special(SFlag::S_IFCHR)?,
            EntryType::Block => special(SFlag::S_IFBLK)?,
            _ => {
                entry.set_preserve_mtime(false);
                entry.set_mask(0o077);
                entry.unpack(&path)?;
            }
        }
        if member.kind.is_dir() {
            self.directories.push((path.canonicalize()?, attributes));
        } else {
            attributes.apply(&path)?;
        }
        // Restore these after setting the owner, because a change of owner clears capabilities.
        xattrs::restore(&path, &extended);
        Ok(())
    }

    /// Returns whether `path` is already a directory, and can therefore be kept when the directory `member` is
    /// extracted. A symlink to a directory normally does not count, and is replaced. Such a symlink does count on a
    /// read-only filesystem, because paths such as `/opt` are symlinks in the host's read-only root.
    fn is_directory(&self, member: &Member<'_>, path: &Path) -> bool {
        let is_read_only =
            |parent: &Path| statvfs(parent).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY));
        let follows = self.call.unpacking.keep_directory_symlink
            || self.call.packing.dereference
            || path == member.directory;
        path.is_dir() && (follows || !path.is_symlink() || path.parent().is_some_and(is_read_only))
    }

    fn keeps(&self, member: &Member<'_>, present: &Metadata) -> io::Result<bool> {
        let options = &self.call.unpacking;
        if options.keep_old_files {
            return Err(io::Error::other("Cannot open: File exists"));
        }
        let is_newer = options.keep_newer_files && present.mtime() >= member.modified.0;
        if is_newer {
            self.call.warn("ignore-newer", &member.name, "the current file is newer or of the same age");
        }
        Ok(is_newer || options.skip_old_files)
    }

    fn create_parents(&self, path: &Path) -> io::Result<()> {
        let Some(parent) = path.parent().filter(|parent| !parent.is_dir()) else { return Ok(()) };
        let private = umask(self.umask);
        let created = fs::create_dir_all(parent);
        umask(private);
        created
    }

    fn check_inside(&self, directory: &Path, name: &Path) -> io::Result<()> {
        let climbs = !self.call.absolute_names && name.components().any(|part| part == Component::ParentDir);
        let existing =
            name.ancestors().skip(1).map(|parent| directory.join(parent)).find(|parent| parent.exists());
        if climbs || !self.is_inside(directory, existing.as_deref().unwrap_or(directory))? {
            return Err(io::Error::other("it leads out of the directory"));
        }
        Ok(())
    }

    fn is_inside(&self, directory: &Path, path: &Path) -> io::Result<bool> {
        Ok(self.call.absolute_names || path.canonicalize()?.starts_with(directory.canonicalize()?))
    }

    fn finish_directories(mut self) -> u8 {
        let mut code = 0;
        self.directories.sort_by(|(a, _), (b, _)| b.cmp(a));
        for (path, attributes) in &self.directories {
            // A later member may have replaced the directory with a link.
            if !path.canonicalize().is_ok_and(|real| real == *path && real.is_dir()) {
                continue;
            }
            // An archive unpacked in / may list the read-only /usr. An archive unpacked in /tmp may list a directory
            // that another user owns.
            let harmless = [io::ErrorKind::ReadOnlyFilesystem, io::ErrorKind::PermissionDenied];
            if let Some(error) =
                attributes.apply(path).err().filter(|error| !harmless.contains(&error.kind()))
            {
                eprintln!("tar: {}", named(path, &error));
                code = FAILED;
            }
        }
        code
    }
}

impl Attributes {
    fn apply(&self, path: &Path) -> io::Result<()> {
        let owned = self.owner.map_or(Ok(()), |(uid, gid)| lchown(path, Some(uid), Some(gid)));
        if let Some(mode) = self.mode {
            // Set-uid is for the stored owner only.
            fs::set_permissions(
                path,
                Permissions::from_mode(if owned.is_ok() { mode } else { mode & 0o777 }),
            )?;
        }
        if let Some((seconds, nanoseconds)) = self.modified {
            let time = TimeSpec::new(seconds, nanoseconds);
            utimensat(AT_FDCWD, path, &TimeSpec::UTIME_NOW, &time, UtimensatFlags::NoFollowSymlink)?;
        }
        owned
    }
}
