//! Creates the directories of `StateDirectory=` and similar settings, and makes the unit's user their owner,
//! recursively.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Gid, Mode, OFlags, ResolveFlags, Uid};
use rustix::io::Errno;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);
/// The maximum directory depth. Each level keeps two descriptors open.
const MAX_DEPTH: usize = 256;

/// The desired owner of a directory. A user or group that the unit does not set is left unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

/// Creates the directory `base/name`. If it has the wrong owner, returns the open directory so that the caller can pass
/// it to [`hand_over`]. That step is separate because it may be too slow to run in the supervisor.
pub(crate) fn create(base: &Path, name: &str, mode: u32, owner: Owner) -> io::Result<Option<OwnedFd>> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o755).create(base)?;
    let mut directory = rustix::fs::open(base, DIRECTORY, Mode::empty())?;
    let mut is_new = false;
    for part in name.split('/') {
        is_new = match rustix::fs::mkdirat(&directory, part, 0o755.into()) {
            Ok(()) => true,
            Err(Errno::EXIST) => false,
            Err(error) => return Err(error.into()),
        };
        // A user who owns the parent directory could place a symlink in it, and so be given ownership of any directory.
        let distrusts_links = owner != Owner::default() && rustix::fs::fstat(&directory)?.st_uid != 0;
        let resolve = if distrusts_links { ResolveFlags::NO_SYMLINKS } else { ResolveFlags::empty() };
        directory = match rustix::fs::openat2(&directory, part, DIRECTORY, Mode::empty(), resolve) {
            Err(Errno::LOOP) if distrusts_links => {
                return Err(io::Error::other(format!(
                    "`{part}` is a link in a directory that root does not own"
                )));
            }
            result => result?,
        };
    }
    if is_new {
        std::os::unix::fs::fchown(&directory, owner.uid, owner.gid)?;
    }
    rustix::fs::fchmod(&directory, mode.into())?;
    let status = rustix::fs::fstat(&directory)?;
    let differs = owner.uid.is_some_and(|uid| uid != status.st_uid)
        || owner.gid.is_some_and(|gid| gid != status.st_gid);
    Ok(differs.then_some(directory))
}

/// Changes the owner of a tree, without following links or entering other mounts. The top directory changes last, so
/// that the next start of the unit notices an interrupted change and completes it.
pub(crate) fn hand_over(directory: &OwnedFd, owner: Owner) -> io::Result<()> {
    change_owner(directory, owner.uid.map(Uid::from_raw), owner.gid.map(Gid::from_raw), 0)
}

fn change_owner(directory: &OwnedFd, uid: Option<Uid>, gid: Option<Gid>, depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH {
        return Err(io::Error::other(format!("it has more than {MAX_DEPTH} levels of directories")));
    }
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        match rustix::fs::openat2(directory, name, DIRECTORY, Mode::empty(), resolve) {
            Ok(below) => change_owner(&below, uid, gid, depth + 1)?,
            Err(Errno::NOTDIR | Errno::LOOP) => {
                rustix::fs::chownat(directory, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
            }
            Err(Errno::XDEV | Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rustix::fs::fchown(directory, uid, gid)?)
}
