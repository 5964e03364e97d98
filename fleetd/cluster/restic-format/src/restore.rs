//! Writes a snapshot into an empty directory.
//!
//! All trees are read first, so a backup that lacks a blob is refused before anything is written. That also gives the
//! order in which chunks are needed, so that they can be downloaded in large parts. Every entry is created anew, and
//! therefore nothing is ever written through a symbolic link.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use time::OffsetDateTime;

use crate::directory::{Directory, MAX_DEPTH};
use crate::error::{Error, Result, could_not, damaged};
use crate::index::{BlobKind, Index};
use crate::pack::{Sealed, fetch_window};
use crate::repository::Kind;
use crate::snapshot::{DUMP_TOP, TOP};
use crate::tree::{self, Node, NodeKind, Nodes, visit_trees};
use crate::{Id, Repository, Snapshot};

/// The unit in which zeros become holes.
const BLOCK: usize = 4096;
/// The limit for the entries and chunks of a snapshot, since a few trees that name each other twice describe billions.
const MAX_ITEMS: usize = 30_000_000;

impl Repository<'_> {
    /// Restores a snapshot into `directory`, which must be empty, and which gets the owner and mode of the backed-up
    /// directory. A dump's snapshot has two files. Nothing is synced. `progress` is called often with the bytes that are done and their total, and its
    /// error ends the restore.
    pub fn restore(
        &self,
        snapshot: &Snapshot,
        directory: &Path,
        progress: &mut dyn FnMut(u64, u64) -> Result<()>,
    ) -> Result<()> {
        let index = Index::load(self)?;
        let mut restorer = Restorer {
            repository: self,
            index: &index,
            root: directory,
            progress,
            trees: HashMap::new(),
            chunks: Vec::new(),
            items: 0,
            next_chunk: 0,
            window: HashMap::new(),
            zeros: None,
            linked: HashMap::new(),
            bytes: 0,
            total_bytes: 0,
        };
        match restorer.run(snapshot.tree, if snapshot.is_dump() { DUMP_TOP } else { TOP }) {
            // A reader holds no lock, so a prune may have moved the blobs that seem to be missing.
            Err(Error::Damaged(_))
                if !Kind::Index.list(self.storage)?.iter().map(|(id, _)| id).eq(&index.files) =>
            {
                Err(Error::Pruned)
            }
            outcome => outcome,
        }
    }
}

struct Restorer<'a> {
    repository: &'a Repository<'a>,
    index: &'a Index,
    root: &'a Path,
    progress: &'a mut dyn FnMut(u64, u64) -> Result<()>,
    trees: HashMap<Id, Sealed>,
    /// The chunks of all files, in the order in which the files are written.
    chunks: Vec<Id>,
    items: usize,
    next_chunk: usize,
    window: HashMap<Id, Sealed>,
    /// The id and length of the last chunk that had only zeros. A large hole repeats it many times.
    zeros: Option<(Id, u64)>,
    /// The first path of each file that has several hard links, by device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
    bytes: u64,
    total_bytes: u64,
}

impl Restorer<'_> {
    fn run(&mut self, root_tree: Id, top_name: &str) -> Result<()> {
        visit_trees(self.repository, self.index, [root_tree], |sealed, nodes| {
            for node in nodes {
                node?;
            }
            self.trees.insert(sealed.blob.id, sealed);
            (self.progress)(0, 0)
        })?;
        let is_top = |node: &Node| node.name == top_name && node.kind == NodeKind::Dir;
        let top = self.tree(Some(root_tree))?.collect::<Result<Vec<_>>>()?.into_iter().find(is_top);
        let top = top.ok_or_else(|| damaged(format!("it has no directory {top_name}")))?;
        self.plan(&top, 0)?;
        self.write_directory(&top, self.root, Path::new(""))?;
        set_metadata(&top, self.root).map_err(could_not("set the metadata of", self.root))?;
        (self.progress)(self.total_bytes, self.total_bytes)
    }

    fn tree(&self, id: Option<Id>) -> Result<Nodes> {
        let sealed =
            id.and_then(|id| self.trees.get(&id)).ok_or_else(|| damaged("a directory has no tree"))?;
        Nodes::open(self.repository, sealed)
    }

    /// Lists the chunks below a directory, and checks that the index has them.
    fn plan(&mut self, directory: &Node, depth: usize) -> Result<()> {
        (self.progress)(0, self.total_bytes)?;
        for node in self.tree(directory.subtree)? {
            let node = node?;
            self.items += 1 + chunks_of(&node).len();
            if depth > MAX_DEPTH || self.items > MAX_ITEMS {
                return Err(damaged("it has too many files, or too many levels of directories"));
            }
            if node.kind == NodeKind::Dir {
                self.plan(&node, depth + 1)?;
            }
            for id in chunks_of(&node) {
                self.index.find(BlobKind::Data, *id)?;
                self.chunks.push(*id);
            }
            self.total_bytes = self.total_bytes.saturating_add(node.size);
        }
        Ok(())
    }

    /// Fills the directory at `path`. `relative` is its path below the root.
    fn write_directory(&mut self, node: &Node, path: &Path, relative: &Path) -> Result<()> {
        let directory = Directory::open(path).map_err(could_not("open", relative))?;
        for node in self.tree(node.subtree)? {
            let node = node?;
            let name = tree::unescape(&node.name).ok_or_else(|| damaged("a file's name is not valid"))?;
            let name = OsString::from_vec(name);
            self.write_entry(&node, &directory.entry(&name), &relative.join(&name))?;
        }
        Ok(())
    }

    fn write_entry(&mut self, node: &Node, path: &Path, relative: &Path) -> Result<()> {
        (self.progress)(self.bytes, self.total_bytes)?;
        if node.kind != NodeKind::Dir && node.links > 1 {
            let identity = (node.device_id, node.inode);
            if let Some(first) = self.linked.get(&identity) {
                self.next_chunk += chunks_of(node).len();
                self.bytes = self.bytes.saturating_add(node.size);
                return link(self.root, first, path).map_err(could_not("link", relative));
            }
            self.linked.insert(identity, relative.to_owned());
        }
        let create_special = |kind| {
            rustix::fs::mknodat(CWD, path, kind, Mode::empty(), node.device)
                .map_err(could_not("create", relative))
        };
        match node.kind {
            NodeKind::File => self.write_file(node, path, relative)?,
            NodeKind::Dir => {
                fs::DirBuilder::new().mode(0o700).create(path).map_err(could_not("create", relative))?;
                self.write_directory(node, path, relative)?;
            }
            NodeKind::Symlink => {
                let target = node.linktarget_raw.as_ref().map_or(node.linktarget.as_bytes(), |raw| &raw.0);
                std::os::unix::fs::symlink(OsStr::from_bytes(target), path)
                    .map_err(could_not("create", relative))?;
            }
            NodeKind::Dev => create_special(FileType::BlockDevice)?,
            NodeKind::Chardev => create_special(FileType::CharacterDevice)?,
            NodeKind::Fifo => create_special(FileType::Fifo)?,
            NodeKind::Socket => create_special(FileType::Socket)?,
        }
        set_metadata(node, path).map_err(could_not("set the metadata of", relative))
    }

    fn write_file(&mut self, node: &Node, path: &Path, relative: &Path) -> Result<()> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(could_not("create", relative))?;
        let mut position = 0;
        for id in chunks_of(node) {
            let length = match self.zeros {
                Some((zeros, length)) if zeros == *id => length,
                _ => {
                    let chunk = self.read_chunk(*id)?;
                    if !write_data(&file, &chunk, position).map_err(could_not("write", relative))? {
                        self.zeros = Some((*id, chunk.len() as u64));
                    }
                    chunk.len() as u64
                }
            };
            self.next_chunk += 1;
            position += length;
            self.bytes = self.bytes.saturating_add(length);
            (self.progress)(self.bytes, self.total_bytes)?;
        }
        file.set_len(position).map_err(could_not("write", relative))
    }

    /// Returns the content of the chunk at `next_chunk`.
    fn read_chunk(&mut self, id: Id) -> Result<Vec<u8>> {
        if !self.window.contains_key(&id) {
            self.window.clear();
            // The first windows are small, so that a slow download shows its progress from the start.
            let upcoming = &self.chunks[self.next_chunk..self.chunks.len().min(4 * self.next_chunk + 1)];
            self.window = fetch_window(self.repository, self.index, BlobKind::Data, upcoming)?.0;
        }
        self.window[&id].open(self.repository)
    }
}

fn chunks_of(node: &Node) -> &[Id] {
    match &node.content {
        Some(content) if node.kind == NodeKind::File => content,
        _ => &[],
    }
}

/// Writes a chunk, except for the parts of the file's blocks that have only zeros. Returns whether it wrote anything.
fn write_data(file: &File, chunk: &[u8], position: u64) -> io::Result<bool> {
    let (head, rest) = chunk.split_at(chunk.len().min(position.wrapping_neg() as usize % BLOCK));
    let mut unwritten = 0;
    let mut end = 0;
    let mut has_data = false;
    for block in std::iter::once(head).chain(rest.chunks(BLOCK)) {
        if block == &[0; BLOCK][..block.len()] {
            file.write_all_at(&chunk[unwritten..end], position + unwritten as u64)?;
            unwritten = end + block.len();
        } else {
            has_data = true;
        }
        end += block.len();
    }
    file.write_all_at(&chunk[unwritten..], position + unwritten as u64)?;
    Ok(has_data)
}

/// Creates `path` as a hard link to `first`, whose path below `root` may be longer than the kernel accepts at once.
fn link(root: &Path, first: &Path, path: &Path) -> io::Result<()> {
    let mut directory = Directory::open(root)?;
    for name in first.parent().into_iter().flatten() {
        directory = Directory::open(&directory.entry(name))?;
    }
    fs::hard_link(directory.entry(first.file_name().unwrap_or_default()), path)
}

/// Sets an entry's metadata. The owner comes first, because changing it clears setuid and capabilities.
fn set_metadata(node: &Node, path: &Path) -> io::Result<()> {
    std::os::unix::fs::lchown(path, Some(node.uid), Some(node.gid))?;
    for attribute in &node.extended_attributes {
        rustix::fs::lsetxattr(path, attribute.name.as_str(), &attribute.value.0, XattrFlags::empty())?;
    }
    if node.kind != NodeKind::Symlink {
        fs::set_permissions(path, Permissions::from_mode(tree::permissions(node.mode)))?;
    }
    let timespec =
        |time: OffsetDateTime| Timespec { tv_sec: time.unix_timestamp(), tv_nsec: time.nanosecond().into() };
    let times = Timestamps { last_access: timespec(node.atime), last_modification: timespec(node.mtime) };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
