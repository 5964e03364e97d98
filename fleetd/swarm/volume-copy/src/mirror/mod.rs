//! The side that has the copy. This file has the outline of a pass and what is remembered between passes.
//!
//! Nothing is remembered on disk, where a crash could separate it from the data. A new mirror trusts nothing in its
//! directory: it copies the small files again, and compares the blocks of the large ones.

mod contents;
mod fetch;
mod listing;
mod space;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use crate::blocks::Digests;
use crate::error::{Context as _, CopyError, Result};
use crate::metadata::Kind;
use crate::protocol::{Reader, Request, Version};
use crate::tree::Tree;
use crate::{Progress, Response};

/// How many chunks the reading thread of a local copy may be ahead.
const CHUNKS_AHEAD: usize = 8;

/// A directory that is kept equal to another. Nothing else may write to it between two passes.
#[derive(Debug)]
pub struct Mirror {
    destination: PathBuf,
    /// The directory that `index` describes. It stays open, so that no other directory can get its inode number.
    tree: Option<Tree>,
    index: Index,
    is_synced: bool,
}

/// What one pass has found and done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of entries below the root.
    pub entries: u64,
    /// The size of all files, without their holes.
    pub bytes: u64,
    /// The number of entries other than directories that had to be copied or compared.
    pub changed_entries: u64,
    /// The size of those entries.
    pub changed_bytes: u64,
    /// The size of the data that differed.
    pub written_bytes: u64,
    /// The number of entries that changed or vanished between their listing and their copy.
    pub unsettled: u64,
}

/// The directories of the copy, by path.
type Index = BTreeMap<Arc<[u8]>, Directory>;

#[derive(Debug, Default)]
struct Directory {
    version: Version,
    /// Whether the copy has the metadata of `version`. Changing any entry in the directory spoils its mtime.
    is_current: bool,
    /// The entries, sorted by name. The copy has no others.
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    name: Box<[u8]>,
    kind: Kind,
    version: Version,
    data_bytes: u64,
    state: State,
    /// The digests of the copy, if the file is large.
    digests: Option<Box<Digests>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The copy equals the entry's version. A subdirectory always has this state, since it has its own record.
    Current,
    /// The copy is missing or may differ.
    Wanted,
    /// The copy must become a hard link to an entry that was listed earlier.
    Unlinked,
    /// The entry was copied, but it has changed since it was listed.
    Outdated,
}

/// A directory's path, and a position among its entries.
type Location = (Arc<[u8]>, usize);

/// The state of one pass.
struct Pass<'a> {
    tree: &'a mut Tree,
    index: &'a mut Index,
    call: &'a mut dyn FnMut(Vec<u8>) -> Response,
    progress: &'a Progress,
    /// Whether large files are written to the disk while they arrive, which shortens the sync that follows.
    writes_early: bool,
    /// The hard links to create, each as the existing and the new entry.
    links: Vec<(Location, Location)>,
    /// The size of the digests in the index.
    digest_bytes: usize,
    summary: Summary,
}

impl Mirror {
    /// Creates a mirror in an existing directory. The first pass deletes whatever the source does not have.
    pub fn new(destination: &Path) -> Self {
        Self { destination: destination.to_owned(), tree: None, index: Index::new(), is_synced: false }
    }

    /// Makes one pass with a source on this machine. Call [`sync`](Self::sync) if the copy must survive a power cut.
    ///
    /// # Errors
    /// Fails if the pass is cancelled, the disk is full, or an entry cannot be read or written.
    pub fn update_from(&mut self, source: &Path, progress: &Progress) -> Result<Summary> {
        std::thread::scope(|scope| {
            let mut call = |request: Vec<u8>| -> Response {
                let (sender, chunks) = mpsc::sync_channel(CHUNKS_AHEAD);
                let send = move |chunk| sender.send(chunk).map_err(|_| std::io::ErrorKind::BrokenPipe.into());
                // `serve` fails only if the pass has ended or is cancelled, which the pass reports itself.
                let serve = move || drop(crate::serve(source, &request, progress, send));
                match std::thread::Builder::new().spawn_scoped(scope, serve) {
                    Ok(_) => Box::new(chunks.into_iter().map(Ok)),
                    Err(error) => Box::new(std::iter::once(Err(CopyError::Connection(error)))),
                }
            };
            self.pass(&mut call, progress, false)
        })
    }

    /// Makes one pass with a source on another machine, and syncs the copy. `call` delivers a request to
    /// [`serve`](crate::serve), and its response must end with an error if the source falls silent.
    ///
    /// # Errors
    /// Fails like [`update_from`](Self::update_from), and with the errors in a response.
    pub fn pull(
        &mut self,
        mut call: impl FnMut(Vec<u8>) -> Response,
        progress: &Progress,
    ) -> Result<Summary> {
        let summary = self.pass(&mut call, progress, true)?;
        self.sync()?;
        Ok(summary)
    }

    /// Waits until everything that the passes have written is on the disk.
    ///
    /// # Errors
    /// Fails if the disk could not store something. The next pass then compares all files.
    pub fn sync(&mut self) -> Result<()> {
        if let (Some(tree), false) = (&self.tree, self.is_synced) {
            rustix::fs::syncfs(&tree.root).inspect_err(|_| self.index.clear()).writing(b"")?;
            self.is_synced = true;
        }
        Ok(())
    }

    fn pass(
        &mut self,
        call: &mut dyn FnMut(Vec<u8>) -> Response,
        progress: &Progress,
        writes_early: bool,
    ) -> Result<Summary> {
        let tree = self.open().writing(self.destination.as_os_str().as_bytes())?;
        let was_synced = std::mem::take(&mut self.is_synced);
        let mut pass = Pass {
            tree: self.tree.insert(tree),
            index: &mut self.index,
            call,
            progress,
            writes_early,
            links: Vec::new(),
            digest_bytes: 0,
            summary: Summary::default(),
        };
        pass.read_listing()?;
        if pass.index.values().all(|directory| directory.is_current) {
            self.is_synced = was_synced;
            return Ok(pass.summary);
        }
        pass.check_space()?;
        progress.expect_more(pass.summary.changed_bytes);
        pass.fetch_entries()?;
        pass.create_links()?;
        pass.fetch_directories()?;
        progress.advance(u64::MAX);
        Ok(pass.summary)
    }

    /// Opens the destination, and forgets everything if it is no longer the directory of the earlier passes.
    fn open(&mut self) -> rustix::io::Result<Tree> {
        let identity = |tree: &Tree| rustix::fs::fstat(&tree.root).map(|it| (it.st_dev, it.st_ino));
        let opened = Tree::open(&self.destination)?;
        match self.tree.take() {
            // The older descriptor is kept, because `syncfs` reports the errors since its descriptor was opened.
            Some(mut tree) if identity(&tree) == Ok(identity(&opened)?) => {
                tree.forget_recent();
                Ok(tree)
            }
            _ => {
                self.index.clear();
                Ok(opened)
            }
        }
    }
}

impl<'a> Pass<'a> {
    fn request(&mut self, request: &Request) -> Reader<'a> {
        Reader::new((self.call)(request.encode()), self.progress)
    }

    fn entry(&mut self, (directory, position): &Location) -> &mut Entry {
        &mut self.index.get_mut(directory).expect("a pass keeps the directories that it has listed").entries
            [*position]
    }

    fn path(&self, (directory, position): &Location) -> Result<Vec<u8>> {
        crate::tree::join(directory, &self.index[directory].entries[*position].name)
    }

    /// Returns the entries that must be copied.
    fn wanted(&self) -> Vec<Location> {
        let mut wanted = Vec::new();
        for (path, directory) in self.index.iter().filter(|(_, directory)| !directory.is_current) {
            let entries =
                directory.entries.iter().enumerate().filter(|(_, entry)| entry.state == State::Wanted);
            wanted.extend(entries.map(|(position, _)| (Arc::clone(path), position)));
        }
        wanted
    }
}
