//! Stores a directory as a snapshot, in passes that each read only what has changed since the pass before.
//!
//! The first pass compares the directory with its previous snapshot. The caller decides when a pass has seen one instant:
//! either it found no change, or nothing could write meanwhile.

use std::collections::HashSet;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use time::OffsetDateTime;

use crate::catalog::{Entry, Listing};
use crate::chunks::{Chunks, Known};
use crate::error::{Error, Result, could_not};
use crate::index::{BlobKind, Index};
use crate::lock::Lock;
use crate::pack::{Packer, Payload};
use crate::repository::Kind;
use crate::scan::scan;
use crate::snapshot::{Summary, TOP};
use crate::staged::Staged;
use crate::{Id, Pass, Snapshot, Writer, check};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A backup that is under way. It cannot be finished after one of its methods has failed.
pub struct Draft<'a> {
    lock: Lock<'a>,
    directory: PathBuf,
    /// The [`Summary::source`] of the directory.
    source: String,
    known: Known,
    top: Entry,
    staged: Vec<Staged>,
    /// The totals of the last pass, if that has read every entry while the entry did not change.
    summary: Option<Summary>,
}

impl Writer<'_> {
    /// Backs up a `directory` that nothing writes to, and that holds the data of the instant `time`.
    pub fn back_up(&self, directory: &Path, time: OffsetDateTime, tags: Vec<String>) -> Result<Snapshot> {
        let mut draft = self.begin(directory)?;
        draft.upload_changes()?;
        draft.finish(time, tags)
    }

    /// Begins a backup of a directory that may be in use.
    pub fn begin(&self, directory: &Path) -> Result<Draft<'_>> {
        let repository = self.repository;
        let source = open(directory)?.1;
        let lock = self.lock(false)?;
        let mut index = Index::load(repository)?;
        let parent = repository.snapshots()?.into_iter().rfind(|it| it.summary.source == source);
        let top = match parent.map(|parent| Listing::load(repository, &lock, &index, parent.tree)).transpose()
        {
            Ok(root) => root.and_then(|mut root| root.entries.pop()),
            Err(error @ Error::Damaged(_)) => {
                tracing::warn!(%error, "the previous backup is not used");
                // The new snapshot must not refer to the damaged trees.
                check::replace_damaged(&lock, &index, &index.packs_of(BlobKind::Tree))?;
                index = Index::load(repository)?;
                None
            }
            Err(error) => return Err(error),
        };
        Ok(Draft {
            lock,
            directory: directory.to_owned(),
            source,
            known: Known::new(index),
            top: top.unwrap_or_else(|| Entry::new(TOP.as_bytes().into())),
            staged: Vec::new(),
            summary: None,
        })
    }

    /// Adds a snapshot of this writer that has the data and tags of the snapshot `id`, and a new time.
    pub fn renew(&self, id: Id, time: OffsetDateTime) -> Result<Snapshot> {
        let _lock = self.lock(false)?;
        let mut snapshot = Snapshot { time, writer: self.name.into(), ..self.repository.snapshot(id)? };
        snapshot.id = self.repository.write_document(Kind::Snapshot, &snapshot)?;
        Ok(snapshot)
    }
}

impl Draft<'_> {
    /// Makes a pass that uploads the new chunks as it finds them.
    pub fn upload_changes(&mut self) -> Result<Pass> {
        let mut staged = std::mem::take(&mut self.staged);
        self.summary = None;
        let (pass, summary) = Packer::run(self.lock.repository(), |packer| {
            staged.drain(..).try_for_each(|staged| staged.upload(&self.lock, packer))?;
            self.scan(&mut |id, chunk| packer.add(BlobKind::Data, id, Payload::Plain(chunk.to_vec())))
        })?;
        self.summary = (pass.unsettled == 0).then_some(summary);
        Ok(pass)
    }

    /// Makes a pass that keeps the new chunks in the directory `staging`, until the next upload.
    pub fn stage_changes(&mut self, staging: &Path) -> Result<Pass> {
        self.summary = None;
        let mut staged = Staged::new(staging)?;
        let (pass, summary) = self.scan(&mut |id, chunk| staged.add(id, chunk))?;
        self.staged.push(staged);
        self.summary = (pass.unsettled == 0).then_some(summary);
        Ok(pass)
    }

    /// Keeps the repository locked. Call this every few minutes while no pass runs.
    pub fn keep_alive(&self) -> Result<()> {
        self.lock.check()
    }

    /// Stores the snapshot of what the last pass has seen, which was the data of the instant `time`.
    pub fn finish(self, time: OffsetDateTime, tags: Vec<String>) -> Result<Snapshot> {
        let Self { lock, source, known, top, staged, summary, .. } = self;
        let summary = Summary { source, ..summary.ok_or(Error::Changed)? };
        let tree = Packer::run(lock.repository(), |packer| {
            staged.into_iter().try_for_each(|staged| staged.upload(&lock, packer))?;
            Listing { entries: vec![top], tree: None }.save(&lock, &known.index, &mut HashSet::new(), packer)
        })?;
        Snapshot::write(&lock, TOP, tree, time, tags, summary)
    }

    fn scan(&mut self, output: &mut dyn FnMut(Id, &[u8]) -> Result<()>) -> Result<(Pass, Summary)> {
        let (directory, source) = open(&self.directory)?;
        if source != self.source {
            return Err(Error::Changed);
        }
        scan(&directory, &mut self.top, &mut Chunks::new(&self.lock, &mut self.known, output))
    }
}

/// Opens a directory, and returns it with its [`Summary::source`].
fn open(path: &Path) -> Result<(OwnedFd, String)> {
    let directory = rustix::fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    let directory = directory.map_err(could_not("open", path))?;
    let status = rustix::fs::fstat(&directory).map_err(could_not("open", path))?;
    let boot = std::fs::read_to_string(BOOT_ID).map_err(could_not("read", Path::new(BOOT_ID)))?;
    Ok((directory, format!("{}/{}/{}", boot.trim(), status.st_dev, status.st_ino)))
}
