//! `systemd-tmpfiles --remove` and `--clean`. Neither enters another filesystem or follows a symbolic link.

use std::ffi::OsStr;
use std::fs::{self, File, FileTimes};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use etc_files::tmpfiles::Line;
use unit_file::glob;

use super::node::{Node, Root};

pub(super) fn remove(root: &Root, line: &Line, path: &Path) -> Result<()> {
    if !"rRD".contains(line.kind) {
        return Ok(());
    }
    if path == Path::new("/") {
        return Err(Error::other("the root directory is not removed"));
    }
    let Some((parent, name)) = root.parent(path, false)? else { return Ok(()) };
    let Some(node) = parent.child(name)? else { return Ok(()) };
    match line.kind {
        'r' => unlink(&parent, name, &node),
        'R' => empty(&node).and_then(|()| unlink(&parent, name, &node)),
        _ => empty(&node),
    }
}

pub(super) fn remove_tree(parent: &Node, name: &OsStr) -> Result<()> {
    match parent.child(name)?.filter(|node| !parent.is_left_by(node)) {
        Some(node) => empty(&node).and_then(|()| unlink(parent, name, &node)),
        None => Ok(()),
    }
}

fn empty(directory: &Node) -> Result<()> {
    directory.names()?.iter().try_for_each(|name| remove_tree(directory, name))
}

fn unlink(parent: &Node, name: &OsStr, node: &Node) -> Result<()> {
    let at = parent.path().join(name);
    if node.metadata.is_dir() { fs::remove_dir(at) } else { fs::remove_file(at) }
}

/// Removes old files below `path`. A file is old if it has been unused for longer than the age in `line`, a
/// `tmpfiles.d` entry. A file is kept if it has its own entry in `all`.
pub(super) fn clean(root: &Root, line: &Line, path: &Path, all: &[Line]) -> Result<()> {
    if !"dDeCX".contains(line.kind) {
        return Ok(());
    }
    let Some(age) = line.age else { return Ok(()) };
    let Some((parent, name)) = root.parent(path, false)? else { return Ok(()) };
    parent.child(name)?.map_or(Ok(()), |node| clean_below(&node, path, age, line.keep_first_level, all))
}

fn clean_below(directory: &Node, path: &Path, age: Duration, keep: bool, all: &[Line]) -> Result<()> {
    let mut removed = false;
    for name in directory.names()? {
        let Some(node) = directory.child(&name)?.filter(|node| !directory.is_left_by(node)) else { continue };
        let path = path.join(&name);
        let text = path.to_string_lossy();
        let is_own = |line: &&Line| {
            line.path.matches('/').count() == text.matches('/').count() && glob::matches(&line.path, &text)
        };
        let own = all.iter().find(is_own);
        if own.is_some_and(|line| line.kind != 'X') || name == "lost+found" {
            continue;
        }
        if node.metadata.is_dir() {
            // A program claims a directory by locking it.
            let lock = File::open(node.path())?;
            if lock.try_lock().is_err() {
                continue;
            }
            clean_below(&node, &path, age, false, all)?;
        }
        if !keep && own.is_none() && is_unused(&node, age) {
            match unlink(directory, &name, &node) {
                Err(error) if matches!(error.kind(), ErrorKind::DirectoryNotEmpty | ErrorKind::NotFound) => {}
                result => removed = result.map(|()| true)?,
            }
        }
    }
    if removed {
        // Restore the timestamps, so that cleaning does not make the directory look recently used.
        let times = FileTimes::new().set_accessed(directory.metadata.accessed()?);
        File::open(directory.path())?.set_times(times.set_modified(directory.metadata.modified()?))?;
    }
    Ok(())
}

fn is_unused(node: &Node, age: Duration) -> bool {
    let metadata = &node.metadata;
    // Sockets, devices and files with the sticky bit stay.
    let is_plain = (metadata.is_file() || metadata.is_symlink()) && metadata.mode() & 0o1000 == 0;
    let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(metadata.ctime().try_into().unwrap_or(0));
    let times = [
        metadata.accessed().ok(),
        metadata.modified().ok(),
        metadata.created().ok(),
        is_plain.then_some(changed),
    ];
    let is_old = |time: SystemTime| time.elapsed().is_ok_and(|elapsed| elapsed >= age);
    (is_plain || metadata.is_dir()) && (age.is_zero() || times.into_iter().flatten().all(is_old))
}
