//! The later stages of a pass: requests the changed entries in batches, and creates them and their hard links.

use std::os::fd::AsFd as _;
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use super::{Location, Pass, State};
use crate::blocks::Digests;
use crate::error::{Context as _, CopyError, Result};
use crate::metadata::{Inode, Kind, Metadata, Stamp};
use crate::protocol::{Frame, Reader, Request, UNEXPECTED_FRAME, Want};
use crate::tree;

/// A request is sent once it has this size. Its last entry can add 4 MiB of digests.
const BATCH_BYTES: usize = 2 << 20;
/// An upper bound on the encoded size of a [`Want`], apart from its path and its digests.
const WANT_BYTES: usize = 16;
/// The digests are remembered up to this size, which covers 256 GiB. Others are computed from the copy when needed.
const REMEMBERED_DIGEST_BYTES: usize = 64 << 20;

impl<'a> Pass<'a> {
    pub(super) fn fetch_entries(&mut self) -> Result<()> {
        self.fetch(&self.wanted(), Self::want_entry, Self::receive_entry)
    }

    pub(super) fn create_links(&mut self) -> Result<()> {
        for (first, further) in std::mem::take(&mut self.links) {
            self.progress.check()?;
            let state = self.entry(&first).state;
            // The first name had vanished when it was requested.
            if state == State::Wanted {
                continue;
            }
            let existing = self.path(&first)?;
            let path = self.path(&further)?;
            let directory = self.tree.directory(&first.0).writing(&existing)?;
            let existing_name = &*self.index[&first.0].entries[first.1].name;
            let (parent, name) = self.tree.parent(&path).writing(&path)?;
            rustix::fs::linkat(directory, existing_name, parent, name, AtFlags::empty()).writing(&path)?;
            // The new name is as reliable as the copy, which was made for the first name.
            let version = self.entry(&first).version;
            let entry = self.entry(&further);
            entry.version = version;
            entry.state = state;
        }
        Ok(())
    }

    /// Sets the metadata of the directories. This comes last, because every new entry changes its directory's mtime.
    pub(super) fn fetch_directories(&mut self) -> Result<()> {
        let changed = self.index.iter().filter(|(_, directory)| !directory.is_current);
        let paths: Vec<_> = changed.map(|(path, _)| Arc::clone(path)).collect();
        let want = |_: &mut Self, path: &Arc<[u8]>| {
            Ok(Want { path: path.to_vec(), kind: Kind::Directory, digests: None })
        };
        self.fetch(&paths, want, Self::receive_directory)
    }

    /// Requests the items in batches, and calls `receive` for each one that the source still has.
    fn fetch<T>(
        &mut self,
        mut items: &[T],
        want: impl Fn(&mut Self, &T) -> Result<Want>,
        receive: impl Fn(&mut Self, &T, Want, &Metadata, &mut Reader<'a>) -> Result<()>,
    ) -> Result<()> {
        while !items.is_empty() {
            let mut wants = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES && wants.len() < items.len() {
                let next = want(self, &items[wants.len()])?;
                bytes += WANT_BYTES + next.path.len() + next.digests.as_ref().map_or(0, Digests::bytes);
                wants.push(next);
            }
            let (batch, rest) = items.split_at(wants.len());
            items = rest;
            let request = Request::Fetch(wants);
            let mut reader = self.request(&request);
            let Request::Fetch(wants) = request else { unreachable!("the request was made above") };
            for (item, want) in batch.iter().zip(wants) {
                match reader.frame()? {
                    Frame::Gone => self.summary.unsettled += 1,
                    Frame::Found(metadata) if metadata.is_valid_for(want.kind) => {
                        receive(self, item, want, &metadata, &mut reader)?;
                    }
                    Frame::Found(_) => return Err(CopyError::Protocol("invalid metadata")),
                    _ => return Err(UNEXPECTED_FRAME),
                }
            }
        }
        Ok(())
    }

    /// Describes an entry to the source. Its digests leave the index until the file is complete again.
    fn want_entry(&mut self, location: &Location) -> Result<Want> {
        let path = self.path(location)?;
        let entry = self.entry(location);
        let kind = entry.kind;
        let size = entry.version.stamp.size;
        let remembered = entry.digests.take().map(|digests| *digests);
        self.digest_bytes -= remembered.as_ref().map_or(0, Digests::bytes);
        let digests = if kind == Kind::File { self.digests_of_copy(&path, size, remembered)? } else { None };
        Ok(Want { path, kind, digests })
    }

    fn receive_entry(
        &mut self,
        location: &Location,
        mut want: Want,
        metadata: &Metadata,
        reader: &mut Reader<'a>,
    ) -> Result<()> {
        let stamp = if want.kind == Kind::File {
            self.receive_file(&want.path, metadata, want.digests.as_mut(), reader)?
        } else {
            self.create_special(&want.path, metadata).writing(&want.path)?;
            read_stamp(reader)?
        };
        if let Some(digests) = want.digests
            && self.digest_bytes + digests.bytes() <= REMEMBERED_DIGEST_BYTES
        {
            self.digest_bytes += digests.bytes();
            self.entry(location).digests = Some(Box::new(digests));
        }
        let entry = self.entry(location);
        let is_settled = stamp == entry.version.stamp;
        entry.state = if is_settled { State::Current } else { State::Outdated };
        self.summary.unsettled += u64::from(!is_settled);
        Ok(())
    }

    /// Creates a symbolic link, a device, a FIFO or a socket.
    fn create_special(&mut self, path: &[u8], metadata: &Metadata) -> std::io::Result<()> {
        let (parent, name) = self.tree.parent(path)?;
        tree::unlink(parent, name)?;
        match FileType::from_raw_mode(metadata.mode) {
            FileType::Symlink => rustix::fs::symlinkat(&metadata.target[..], parent, name)?,
            file_type => {
                let device = rustix::fs::makedev(metadata.device.0, metadata.device.1);
                rustix::fs::mknodat(parent, name, file_type, Mode::empty(), device)?;
            }
        }
        metadata.apply(Inode::Handle(tree::open_below(parent, name, OFlags::PATH)?.as_fd()))
    }

    fn receive_directory(
        &mut self,
        path: &Arc<[u8]>,
        _: Want,
        metadata: &Metadata,
        reader: &mut Reader<'a>,
    ) -> Result<()> {
        let opened = self.tree.directory(path).writing(path)?;
        metadata.apply(Inode::Open(opened.as_fd())).writing(path)?;
        let stamp = read_stamp(reader)?;
        let directory = self.index.get_mut(path).expect("the path is from the index");
        directory.is_current = stamp == directory.version.stamp;
        // A mount point is listed without a stamp.
        let has_changed = !directory.is_current && directory.version.stamp != Stamp::default();
        self.summary.unsettled += u64::from(has_changed);
        Ok(())
    }
}

fn read_stamp(reader: &mut Reader<'_>) -> Result<Stamp> {
    match reader.frame()? {
        Frame::Finished(stamp) => Ok(stamp),
        _ => Err(UNEXPECTED_FRAME),
    }
}
