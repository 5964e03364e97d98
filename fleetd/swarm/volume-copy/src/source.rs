//! The side that has the original: it lists the tree, and sends the entries that a mirror requests.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use rustix::fs::{Mode, OFlags, Statx, StatxAttributes};
use rustix::io::Errno;

use crate::Progress;
use crate::blocks::{self, Blocks, Digests, NO_DIGEST, Part, SMALLEST_BLOCK};
use crate::error::{Context as _, CopyError, Result};
use crate::live::{self, start_writeback, unless_gone};
use crate::metadata::{Inode, Kind, Metadata, Stamp, status};
use crate::protocol::{Frame, Listed, Request, Version, Want, Writer};
use crate::tree::{self, Tree};

/// Answers one request of a [`Mirror`](crate::Mirror) about the tree at `root`, by passing chunks to `send`. A failure
/// to read the tree is part of the response.
///
/// # Errors
/// Fails if `send` fails, or if `progress` is cancelled.
pub fn serve(
    root: &Path,
    request: &[u8],
    progress: &Progress,
    mut send: impl FnMut(Bytes) -> io::Result<()>,
) -> Result<()> {
    let mut writer = Writer::new(&mut send, progress);
    match answer(root, request, &mut writer) {
        Ok(()) => {}
        Err(error @ (CopyError::Cancelled | CopyError::Connection(_))) => return Err(error),
        Err(error) => {
            let message = error_causes::with_causes(&error);
            writer.frame(&Frame::Failed { message, is_permanent: error.is_permanent() })?;
        }
    }
    writer.flush()
}

fn answer(root: &Path, request: &[u8], writer: &mut Writer<'_>) -> Result<()> {
    let mut tree = Tree::open(root).reading(root.as_os_str().as_bytes())?;
    match Request::decode(request)? {
        Request::List => list(&tree, writer),
        Request::Fetch(wants) => wants.iter().try_for_each(|want| send_entry(&mut tree, want, writer)),
    }
}

fn list(tree: &Tree, writer: &mut Writer<'_>) -> Result<()> {
    let is_in_memory = live::is_in_memory(&tree.root).reading(b"")?;
    let mut budget = tree::Budget::new();
    let mut pending = vec![Vec::new()];
    while let Some(path) = pending.pop() {
        let opened = tree.directory(&path);
        if opened.as_ref().is_err_and(|error| *error == Errno::XDEV) {
            writer.frame(&Frame::Directory(Version::default()))?;
            writer.frame(&Frame::End)?;
            continue;
        }
        let Some(directory) = unless_gone(opened).reading(&path)? else {
            writer.frame(&Frame::Gone)?;
            continue;
        };
        let now = SystemTime::now();
        writer.frame(&Frame::Directory(version(&status(&directory, b"").reading(&path)?, now)))?;
        for (name, _) in tree::names(&directory, &path)? {
            let child = tree::join(&path, &name)?;
            let now = SystemTime::now();
            let Some(status) = unless_gone(status(&directory, &name)).reading(&child)? else { continue };
            let kind = Kind::of(status.stx_mode);
            if kind == Kind::Directory {
                budget.spend(child.len())?;
                pending.push(child);
            } else if status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
                continue;
            }
            let mut version = version(&status, now);
            version.is_reliable &= !(is_in_memory && kind == Kind::File);
            let data_bytes =
                if kind == Kind::File { status.stx_size.min(status.stx_blocks * 512) } else { 0 };
            let is_linked = status.stx_nlink > 1;
            writer.frame(&Frame::Entry(Listed { name, kind, version, is_linked, data_bytes }))?;
        }
        writer.frame(&Frame::End)?;
    }
    Ok(())
}

/// Returns the version of an inode whose status was read after the time `now`.
fn version(status: &Statx, now: SystemTime) -> Version {
    Version { stamp: Stamp::of(status), is_reliable: live::is_settled(status, now) }
}

fn send_entry(tree: &mut Tree, want: &Want, writer: &mut Writer<'_>) -> Result<()> {
    let path = &want.path[..];
    if !tree::is_path(path) || want.digests.as_ref().is_some_and(|digests| !digests.is_valid()) {
        return Err(CopyError::Protocol("a request for an invalid path or size of blocks"));
    }
    let Some(handle) = unless_gone(open_handle(tree, want)).reading(path)? else {
        return writer.frame(&Frame::Gone);
    };
    let before = status(&handle, b"").reading(path)?;
    if Kind::of(before.stx_mode) != want.kind {
        return writer.frame(&Frame::Gone);
    }
    if want.kind == Kind::File {
        let file = match tree::reopen(&handle, OFlags::RDONLY) {
            // A process has a lease on the file. The kernel now asks it to give that up, so a later pass succeeds.
            Err(Errno::WOULDBLOCK) => return writer.frame(&Frame::Gone),
            other => other.reading(path)?,
        };
        start_writeback(&file).reading(path)?;
        writer.frame(&Frame::Found(Metadata::read(Inode::Open(file.as_fd()), &before).reading(path)?))?;
        send_blocks(&file, before.stx_size, want.digests.as_ref(), path, writer)?;
    } else {
        writer.frame(&Frame::Found(Metadata::read(Inode::Handle(handle.as_fd()), &before).reading(path)?))?;
    }
    writer.frame(&Frame::Finished(Stamp::of(&status(&handle, b"").reading(path)?)))
}

fn open_handle(tree: &mut Tree, want: &Want) -> rustix::io::Result<OwnedFd> {
    let (parent, name) = tree.parent(&want.path)?;
    if want.kind == Kind::Directory {
        // The directory may be a mount point, of which only the metadata is copied.
        rustix::fs::openat(parent, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
    } else {
        tree::open_below(parent, name, OFlags::PATH)
    }
}

fn send_blocks(
    file: &File,
    size: u64,
    known: Option<&Digests>,
    path: &[u8],
    writer: &mut Writer<'_>,
) -> Result<()> {
    let mut blocks = Blocks::new(file, size, known.map_or(SMALLEST_BLOCK, |known| known.block_size));
    while let Some(part) = blocks.next().reading(path)? {
        match part {
            Part::Holes(range) => writer.frame(&Frame::Holes(range))?,
            Part::Block { index, bytes, extents } => {
                let digest = if known.is_some() { blocks::digest(bytes) } else { NO_DIGEST };
                if known.is_some_and(|known| known.has(index, &digest)) {
                    writer.frame(&Frame::Same(extents.iter().map(|extent| extent.len() as u64).sum()))?;
                    continue;
                }
                writer.frame(&Frame::Block { index, digest, extents: extents.clone() })?;
                extents.into_iter().for_each(|extent| writer.data(&bytes[extent]));
            }
        }
    }
    Ok(())
}
