//! Copies files and preserves everything that a rename would: owners, modes, times, extended attributes, hard links and
//! holes. It stops at the first error, because the caller deletes the original after a successful copy.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink,
};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, SeekFrom, Timespec, Timestamps, XattrFlags, seek};
use rustix::io::Errno;

use crate::named;

/// The kernel's size limit for the value of an extended attribute, and for a file's list of attribute names.
const LONGEST_ATTRIBUTE: usize = 64 * 1024;

/// A device and an inode.
type Identity = (u64, u64);

pub(super) fn identity(file: &Metadata) -> Identity {
    (file.dev(), file.ino())
}

#[derive(Default)]
pub(super) struct Copier {
    /// For each file with several hard links: the path of its copy, and the number of links not yet seen.
    links: HashMap<Identity, (PathBuf, u64)>,
}

impl Copier {
    /// Forgets the copies at or below a removed path, so that later hard links do not point to them.
    pub(super) fn forget_copies(&mut self, path: &Path) {
        self.links.retain(|_, (copy, _)| !copy.starts_with(path));
    }

    /// Copies `from` to `to`. If `to` exists, a file can replace only a file, and a directory can replace only an empty
    /// directory.
    pub(super) fn replace(&mut self, from: &Path, to: &Path, source: &Metadata) -> io::Result<()> {
        let unfinished = if source.is_dir() {
            if to.symlink_metadata().is_ok() {
                fs::remove_dir(to)?;
            }
            to.to_owned()
        } else {
            // A failure must leave the old file.
            let nanos = jiff::Timestamp::now().subsec_nanosecond();
            to.with_file_name(format!(".mv-{}-{nanos}", std::process::id()))
        };
        DirBuilder::new().mode(0o700).create(&unfinished)?;
        let copied = if source.is_dir() {
            self.directory(from, to, source, identity(&to.metadata()?))
        } else {
            let copy = unfinished.join("file");
            let placed = self.file(from, &copy, source).and_then(|()| fs::rename(&copy, to));
            placed.map(|()| self.count_name(source, to))
        };
        if copied.is_err() {
            self.forget_copies(&unfinished);
        }
        if (copied.is_err() || !source.is_dir())
            && let Err(error) = fs::remove_dir_all(&unfinished)
        {
            eprintln!("mv: cannot remove {}", named(&unfinished, &error));
        }
        copied
    }

    /// Copies a directory's contents into `to`. `top` identifies the topmost directory of the copy, and is used to
    /// detect a target inside the source.
    fn directory(&mut self, from: &Path, to: &Path, source: &Metadata, top: Identity) -> io::Result<()> {
        if identity(source) == top {
            return Err(io::Error::other("the target is inside the source"));
        }
        let names: io::Result<Vec<_>> =
            fs::read_dir(from).and_then(|list| list.map(|it| Ok(it?.file_name())).collect());
        for name in names.map_err(|error| named(from, &error))? {
            let from = from.join(&name);
            let to = to.join(&name);
            let entry = from.symlink_metadata().map_err(|error| named(&from, &error))?;
            if entry.is_dir() {
                DirBuilder::new().mode(0o700).create(&to).map_err(|error| named(&to, &error))?;
                self.directory(&from, &to, &entry, top)?;
            } else {
                self.file(&from, &to, &entry).map_err(|error| named(&from, &error))?;
                self.count_name(&entry, &to);
            }
        }
        copy_metadata(from, to, source);
        Ok(())
    }

    /// Copies a file of any type except a directory.
    fn file(&self, from: &Path, to: &Path, source: &Metadata) -> io::Result<()> {
        if let Some((copy, _)) = self.links.get(&identity(source)) {
            return fs::hard_link(copy, to);
        }
        match FileType::from_raw_mode(source.mode()) {
            FileType::RegularFile => copy_content(from, to, source)?,
            FileType::Symlink => symlink(fs::read_link(from)?, to)?,
            kind => rustix::fs::mknodat(CWD, to, kind, Mode::RUSR | Mode::WUSR, source.rdev())?,
        }
        copy_metadata(from, to, source);
        Ok(())
    }

    /// Records that one hard link of a file has been copied to `copy`. After the last link, the file's entry is
    /// removed, because the filesystem may reuse its inode number.
    fn count_name(&mut self, source: &Metadata, copy: &Path) {
        let left = self.links.remove(&identity(source)).map_or(source.nlink(), |(_, left)| left);
        if left > 1 {
            self.links.insert(identity(source), (copy.to_owned(), left - 1));
        }
    }
}

fn copy_content(from: &Path, to: &Path, source: &Metadata) -> io::Result<()> {
    let mut input = File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(from)?;
    let mut output = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    if source.blocks() * 512 >= source.len() {
        io::copy(&mut input, &mut output)?;
    } else {
        let mut end = 0;
        loop {
            let start = match seek(&input, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => break,
                start => start?,
            };
            end = seek(&input, SeekFrom::Hole(start))?;
            seek(&input, SeekFrom::Start(start))?;
            seek(&output, SeekFrom::Start(start))?;
            io::copy(&mut (&input).take(end - start), &mut output)?;
        }
        output.set_len(end.max(source.len()))?;
    }
    // A network filesystem may report a failed write only now.
    Ok(nix::unistd::close(output)?)
}

/// Copies a file's metadata. As in GNU `mv`, metadata that the target cannot store causes only a warning.
fn copy_metadata(from: &Path, to: &Path, source: &Metadata) {
    let warn = |what: &str, result: io::Result<()>| {
        if let Err(error) = result {
            eprintln!("mv: cannot preserve the {what} of {}", named(from, &error));
        }
    };
    let mut mode = source.mode();
    // A change of the owner clears capabilities and set-id bits, so it comes first.
    if let Err(error) = lchown(to, Some(source.uid()), Some(source.gid())) {
        mode &= !(libc::S_ISUID | libc::S_ISGID);
        // Only root can change the owner, but a member of the file's group can still preserve the group.
        let _ = lchown(to, None, Some(source.gid()));
        if nix::unistd::geteuid().is_root() {
            warn("owner", Err(error));
        }
    }
    warn("extended attributes", copy_attributes(from, to).map_err(Into::into));
    if !source.is_symlink() {
        warn("mode", fs::set_permissions(to, Permissions::from_mode(mode)));
    }
    let times = Timestamps {
        last_access: Timespec { tv_sec: source.atime(), tv_nsec: source.atime_nsec() },
        last_modification: Timespec { tv_sec: source.mtime(), tv_nsec: source.mtime_nsec() },
    };
    warn("times", rustix::fs::utimensat(CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(Into::into));
}

fn copy_attributes(from: &Path, to: &Path) -> Result<(), Errno> {
    let mut names = vec![0_u8; LONGEST_ATTRIBUTE];
    let length = match rustix::fs::llistxattr(from, &mut names[..]) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let mut outcome = Ok(());
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0_u8; LONGEST_ATTRIBUTE];
        let length = rustix::fs::lgetxattr(from, name, &mut value[..])?;
        outcome = outcome.and(rustix::fs::lsetxattr(to, name, &value[..length], XattrFlags::empty()));
    }
    outcome
}
