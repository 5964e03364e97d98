//! Manages seeds. A seed is a directory of restored or backed-up data that a member imports at its first start.
//!
//! Procedures written for etcd move or delete only the `member` directory, so new seeds are placed inside it. Every
//! seed also records which member imported it, and is ignored once that member is gone.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink},
    path::{Path, PathBuf},
};

/// The path at which kvctl writes a seed, which is the restored data that a member imports.
const CURRENT: &str = "member/restored";
/// The seed's path in version 0.3.0 of kvctl and kvd.
const EARLIER: &str = "restored";
/// The name to which the `member` directory is renamed if `etcdctl snapshot restore` created it.
pub const OF_ETCDCTL: &str = "member.etcd";
/// The name of the file in a seed that holds a copy of the importing member's identity. The file is empty or missing
/// before the import.
const MARK: &str = "imported-by";
const IDENTITY: &str = "member/identity.json";

/// Creates an empty seed directory, which will hold restored data. Earlier releases look for the seed at the path
/// `restored`, so the directory is reachable there too.
///
/// # Errors
/// Fails if writing to the disk fails.
pub fn create(data_dir: &Path) -> io::Result<()> {
    let seed = data_dir.join(CURRENT);
    DirBuilder::new().recursive(true).mode(0o700).create(&seed)?;
    File::create(seed.join(MARK))?;
    // Without the link, an earlier kvd would start empty. Some backup disks do not support symlinks, and there the
    // directory is renamed instead.
    symlink(CURRENT, data_dir.join(EARLIER)).or_else(|_| fs::rename(seed, data_dir.join(EARLIER)))
}

/// Returns the parent of the `restored` seed directory, which is `data_dir` or its `member` directory. Returns `None`
/// if there is no valid seed.
#[must_use]
pub fn parent(data_dir: &Path) -> Option<PathBuf> {
    let seed = [CURRENT, EARLIER].into_iter().find(|seed| counts(data_dir, seed))?;
    data_dir.join(seed).parent().map(Path::to_owned)
}

/// Returns whether a seed exists and was not imported by a different member.
#[must_use]
pub fn counts(data_dir: &Path, seed: &str) -> bool {
    let seed = data_dir.join(seed);
    let is_present = |importer| fs::read(data_dir.join(IDENTITY)).is_ok_and(|identity| identity == importer);
    seed.is_dir() && importer(&seed).is_none_or(is_present)
}

/// Returns whether a seed was copied into the directory of a member that had already started.
#[must_use]
pub fn came_too_late(data_dir: &Path) -> bool {
    let seed = data_dir.join(CURRENT);
    let Ok(member) = data_dir.join(IDENTITY).metadata() else { return false };
    // `cp -a` keeps a file's mtime, but not its ctime.
    let came_later = |file: PathBuf| {
        file.metadata().is_ok_and(|it| (it.ctime(), it.ctime_nsec()) > (member.mtime(), member.mtime_nsec()))
    };
    let of_etcdctl = data_dir.join("member/snap/db");
    came_later(of_etcdctl) || (importer(&seed).is_none() && came_later(seed.join(MARK)))
}

/// Marks the seeds as imported by copying the member's identity into them. The member must already have stored its
/// identity.
///
/// # Errors
/// Fails if writing to the disk fails.
pub fn mark_imported(data_dir: &Path) -> io::Result<()> {
    for seed in [CURRENT, EARLIER, OF_ETCDCTL].map(|seed| data_dir.join(seed)) {
        if seed.is_dir() && importer(&seed).is_none() {
            let identity = fs::read(data_dir.join(IDENTITY))?;
            crate::write_file(&seed.join(MARK), |file| file.write_all(&identity))?;
        }
    }
    Ok(())
}

fn importer(seed: &Path) -> Option<Vec<u8>> {
    fs::read(seed.join(MARK)).ok().filter(|identity| !identity.is_empty())
}
