//! What a backup knows about a directory: every entry's status and chunks, in about 200 bytes for each.
//!
//! The catalog begins as the trees of the previous snapshot, `scan.rs` brings it up to date, and it ends as the trees of
//! the new snapshot.

use std::collections::{HashMap, HashSet};
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::{FileType, Statx, StatxTimestamp};
use time::OffsetDateTime;

use crate::crypto::Base64;
use crate::directory::MAX_DEPTH;
use crate::error::{Result, damaged};
use crate::index::{BlobKind, Index};
use crate::lock::Lock;
use crate::pack::Packer;
use crate::tree::{self, Attribute, Node, NodeKind, TreeWriter, visit_trees};
use crate::{Id, Repository};

/// The range of seconds since 1970 that RFC 3339 can express.
const EARLIEST: i64 = -62_135_596_800;
const LATEST: i64 = 253_402_300_799;

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) name: Box<[u8]>,
    pub(crate) status: Status,
    pub(crate) content: Content,
    pub(crate) extras: Option<Box<Extras>>,
}

/// An entry is unchanged if its inode still has this status.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) kind: NodeKind,
    /// Go's `FileMode`.
    mode: u32,
    uid: u32,
    gid: u32,
    /// The number of names, if there are several and this is not a directory.
    pub(crate) links: u32,
    inode: u64,
    pub(crate) size: u64,
    mtime: OffsetDateTime,
    /// `None` if the entry could change without a new ctime, so that it must be read again.
    pub(crate) ctime: Option<OffsetDateTime>,
}

#[derive(Clone)]
pub(crate) enum Content {
    /// The chunks of a file. Links and special files have none.
    Chunks(Box<[Id]>),
    Directory(Box<Listing>),
}

#[derive(Clone, Default)]
pub(crate) struct Listing {
    /// Sorted by name.
    pub(crate) entries: Vec<Entry>,
    /// The stored tree that describes these entries, until one of them changes.
    pub(crate) tree: Option<Id>,
}

/// The metadata that most entries lack.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Extras {
    pub(crate) attributes: Vec<Attribute>,
    /// The target of a symbolic link.
    pub(crate) target: Vec<u8>,
    /// The number of a device file.
    pub(crate) device: u64,
    /// The filesystem of an inode with several names.
    pub(crate) device_id: u64,
}

impl Extras {
    pub(crate) fn bytes(&self) -> usize {
        let attributes =
            self.attributes.iter().map(|attribute| attribute.name.len() + attribute.value.0.len());
        attributes.sum::<usize>() + self.target.len()
    }

    pub(crate) fn unless_empty(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

impl Status {
    /// The status of an entry that was never read.
    const UNKNOWN: Self = Self {
        kind: NodeKind::File,
        mode: 0,
        uid: 0,
        gid: 0,
        links: 0,
        inode: 0,
        size: 0,
        mtime: OffsetDateTime::UNIX_EPOCH,
        ctime: None,
    };

    pub(crate) fn of(status: &Statx) -> Self {
        let kind = match FileType::from_raw_mode(status.stx_mode.into()) {
            FileType::Directory => NodeKind::Dir,
            FileType::Symlink => NodeKind::Symlink,
            FileType::BlockDevice => NodeKind::Dev,
            FileType::CharacterDevice => NodeKind::Chardev,
            FileType::Fifo => NodeKind::Fifo,
            FileType::Socket => NodeKind::Socket,
            // The kernel's anonymous inodes have no type, but no directory lists them.
            FileType::RegularFile | FileType::Unknown => NodeKind::File,
        };
        let time = |time: StatxTimestamp| {
            OffsetDateTime::UNIX_EPOCH
                + time::Duration::new(time.tv_sec.clamp(EARLIEST, LATEST), time.tv_nsec.cast_signed())
        };
        Self {
            kind,
            mode: tree::go_mode(kind, status.stx_mode.into()),
            uid: status.stx_uid,
            gid: status.stx_gid,
            links: if kind != NodeKind::Dir && status.stx_nlink > 1 { status.stx_nlink } else { 0 },
            inode: status.stx_ino,
            size: if kind == NodeKind::File { status.stx_size } else { 0 },
            mtime: time(status.stx_mtime),
            ctime: Some(time(status.stx_ctime)),
        }
    }

    /// Returns the status of an entry that exists only in a snapshot.
    pub(crate) fn invented(kind: NodeKind, permissions: u32, size: u64, mtime: OffsetDateTime) -> Self {
        Self { kind, mode: tree::go_mode(kind, permissions), size, mtime, ..Self::UNKNOWN }
    }
}

impl Entry {
    /// Creates an entry that has yet to be read.
    pub(crate) fn new(name: Box<[u8]>) -> Self {
        Self { name, status: Status::UNKNOWN, content: Content::Chunks(Box::default()), extras: None }
    }

    /// Converts a node. A directory gets only the id of its tree. A file whose chunks the bucket has lost is not trusted.
    fn from_node(node: Node, index: &Index) -> Result<Self> {
        let name = tree::unescape(&node.name).ok_or_else(|| damaged("a file's name is not valid"))?;
        let chunks = node.content.unwrap_or_default();
        let is_complete = chunks.iter().all(|id| index.contains(BlobKind::Data, *id));
        let status = Status {
            kind: node.kind,
            mode: node.mode,
            uid: node.uid,
            gid: node.gid,
            links: node.links as u32,
            inode: node.inode,
            size: node.size,
            mtime: node.mtime,
            ctime: if is_complete { node.ctime } else { None },
        };
        let content = match node.subtree {
            Some(id) => Content::Directory(Box::new(Listing { entries: Vec::new(), tree: Some(id) })),
            // A parsed list has spare capacity, which would stay behind as a gap in the heap.
            None => Content::Chunks(chunks[..].into()),
        };
        let extras = Extras {
            attributes: node.extended_attributes,
            target: node.linktarget_raw.map_or(node.linktarget.into_bytes(), |raw| raw.0),
            device: node.device,
            device_id: node.device_id,
        };
        Ok(Self { name: name.into(), status, content, extras: extras.unless_empty() })
    }

    fn to_node(&self) -> Node {
        let Status { kind, mode, uid, gid, links, inode, size, mtime, ctime } = self.status;
        let Extras { attributes, target, device, device_id } =
            self.extras.as_deref().cloned().unwrap_or_default();
        let (content, subtree) = match &self.content {
            Content::Chunks(chunks) => ((kind == NodeKind::File).then(|| chunks.to_vec()), None),
            Content::Directory(listing) => (None, listing.tree),
        };
        Node {
            name: tree::escape(&self.name),
            kind,
            mode,
            mtime,
            atime: mtime,
            ctime,
            uid,
            gid,
            links: links.into(),
            inode,
            device_id,
            size,
            linktarget: String::from_utf8_lossy(&target).into_owned(),
            linktarget_raw: std::str::from_utf8(&target).is_err().then_some(Base64(target)),
            extended_attributes: attributes,
            device,
            content,
            subtree,
        }
    }

    pub(crate) fn file_name(&self) -> &std::ffi::OsStr {
        std::ffi::OsStr::from_bytes(&self.name)
    }
}

impl Listing {
    /// Downloads the tree `root` and all trees below it.
    pub(crate) fn load(
        repository: &Repository<'_>,
        lock: &Lock<'_>,
        index: &Index,
        root: Id,
    ) -> Result<Self> {
        let mut trees = Trees::default();
        let mut seen = HashSet::new();
        visit_trees(repository, index, [root], |sealed, nodes| {
            lock.check()?;
            let mut entries = Vec::new();
            for node in nodes {
                let node = node?;
                trees.shared.extend(node.subtree.filter(|id| !seen.insert(*id)));
                entries.push(Entry::from_node(node, index)?);
            }
            entries.shrink_to_fit();
            trees.flat.insert(sealed.blob.id, entries);
            Ok(())
        })?;
        trees.assemble(root, 0)
    }

    /// Stores the trees that have changed, and returns the id of this one. `added` has the trees that `index` lacks.
    pub(crate) fn save(
        &mut self,
        lock: &Lock<'_>,
        index: &Index,
        added: &mut HashSet<Id>,
        packer: &mut Packer<'_>,
    ) -> Result<Id> {
        if let Some(id) = self.tree {
            return Ok(id);
        }
        for entry in &mut self.entries {
            if let Content::Directory(listing) = &mut entry.content {
                listing.save(lock, index, added, packer)?;
            }
        }
        lock.check()?;
        let (id, tree) = TreeWriter::encode(self.entries.iter().map(Entry::to_node))?;
        if !index.contains(BlobKind::Tree, id) && added.insert(id) {
            packer.add(BlobKind::Tree, id, tree)?;
        }
        Ok(*self.tree.insert(id))
    }
}

/// Downloaded trees that are being put together.
#[derive(Default)]
struct Trees {
    /// The entries of each tree, whose subdirectories are still empty.
    flat: HashMap<Id, Vec<Entry>>,
    /// The trees that several directories have, such as those of empty directories.
    shared: HashSet<Id>,
    assembled: HashMap<Id, Listing>,
}

impl Trees {
    fn assemble(&mut self, id: Id, depth: usize) -> Result<Listing> {
        if let Some(listing) = self.assembled.get(&id) {
            return Ok(listing.clone());
        }
        if depth > MAX_DEPTH + 1 {
            return Err(damaged("it has too many levels of directories"));
        }
        let mut entries = self.flat.remove(&id).ok_or_else(|| damaged("a directory has no tree"))?;
        for entry in &mut entries {
            if let Content::Directory(listing) = &mut entry.content
                && let Some(subtree) = listing.tree
            {
                **listing = self.assemble(subtree, depth + 1)?;
            }
        }
        let listing = Listing { entries, tree: Some(id) };
        if self.shared.contains(&id) {
            self.assembled.insert(id, listing.clone());
        }
        Ok(listing)
    }
}
