//! Stores a directory that nothing writes to as a snapshot.
//!
//! A tree holds nothing that differs between two copies of a directory, such as inode numbers and times of access. A
//! backup of a new copy therefore uploads only the chunks and trees that have changed.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::FileType;
use rustix::io::Errno;
use time::OffsetDateTime;

use crate::chunker::{Chunker, MAX_CHUNK};
use crate::crypto::Base64;
use crate::directory::{Directory, MAX_DEPTH};
use crate::error::{Result, could_not};
use crate::index::{BlobKind, Index};
use crate::lock::Lock;
use crate::pack::Packer;
use crate::repository::{Kind, to_json};
use crate::snapshot::{Summary, TOP};
use crate::tree::{self, Attribute, Node, NodeKind, Tree};
use crate::{Id, Snapshot, Writer};

/// The kernel's limit for an extended attribute's value, and for the list of their names.
const MAX_ATTRIBUTE: usize = 64 << 10;
/// The range of seconds since 1970 that RFC 3339 can express.
const EARLIEST: i64 = -62_135_596_800;
const LATEST: i64 = 253_402_300_799;

impl Writer<'_> {
    /// Backs up `directory`, which holds the data of the instant `time`.
    pub fn back_up(&self, directory: &Path, time: OffsetDateTime, tags: Vec<String>) -> Result<Snapshot> {
        let repository = self.repository;
        let lock = self.lock(false)?;
        let index = Index::load(repository)?;
        let (tree, summary) = Packer::run(repository, |packer| {
            let mut archiver = Archiver {
                lock: &lock,
                index: &index,
                packer,
                chunker: Chunker::new(repository.key.derive(b"chunker")),
                added: HashSet::new(),
                linked: HashMap::new(),
                hole: None,
                attribute_buffer: vec![0; MAX_ATTRIBUTE],
                summary: Summary::default(),
            };
            let top = archiver.save_entry(directory, Path::new(TOP), 0)?;
            Ok((archiver.save_tree(vec![top])?, archiver.summary))
        })?;
        let paths = vec![format!("/{TOP}")];
        let mut snapshot =
            Snapshot { id: Id::default(), time, tree, paths, writer: self.name.into(), tags, summary };
        lock.check()?;
        snapshot.id = repository.write_document(Kind::Snapshot, &snapshot)?;
        Ok(snapshot)
    }

    /// Adds a snapshot of this writer that has the data and tags of the snapshot `id`, and a new time.
    pub fn renew(&self, id: Id, time: OffsetDateTime) -> Result<Snapshot> {
        let _lock = self.lock(false)?;
        let mut snapshot = Snapshot { time, writer: self.name.into(), ..self.repository.snapshot(id)? };
        snapshot.id = self.repository.write_document(Kind::Snapshot, &snapshot)?;
        Ok(snapshot)
    }
}

/// A file with several hard links.
struct Linked {
    /// Stands for its inode in the trees.
    number: u64,
    content: Option<Vec<Id>>,
}

struct Archiver<'a, 'b> {
    lock: &'a Lock<'a>,
    index: &'a Index,
    packer: &'a mut Packer<'b>,
    chunker: Chunker,
    added: HashSet<(BlobKind, Id)>,
    /// By inode.
    linked: HashMap<u64, Linked>,
    /// The id of a chunk that has only zeros, once it is saved.
    hole: Option<Id>,
    attribute_buffer: Vec<u8>,
    summary: Summary,
}

impl Archiver<'_, '_> {
    /// Saves the entry at `path`. `shown` is its path within the snapshot.
    fn save_entry(&mut self, path: &Path, shown: &Path, depth: usize) -> Result<Node> {
        self.lock.check()?;
        let metadata = fs::symlink_metadata(path).map_err(could_not("read", shown))?;
        let name = shown.file_name().unwrap_or_default();
        let mut node = self.describe(path, name, &metadata).map_err(could_not("read", shown))?;
        let is_linked = node.kind != NodeKind::Dir && metadata.nlink() > 1;
        if is_linked {
            node.links = metadata.nlink();
            if let Some(linked) = self.linked.get(&metadata.ino()) {
                return Ok(Node { inode: linked.number, content: linked.content.clone(), ..node });
            }
        }
        match node.kind {
            NodeKind::Dir => node.subtree = Some(self.save_directory(path, shown, depth)?),
            NodeKind::File => node.content = Some(self.save_file(path, shown, &metadata)?),
            _ => {}
        }
        self.summary.total_bytes_allocated += metadata.blocks() * 512;
        if is_linked {
            node.inode = self.linked.len() as u64 + 1;
            self.linked.insert(metadata.ino(), Linked { number: node.inode, content: node.content.clone() });
        }
        Ok(node)
    }

    fn describe(&mut self, path: &Path, name: &OsStr, metadata: &Metadata) -> io::Result<Node> {
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            FileType::RegularFile => NodeKind::File,
            FileType::Directory => NodeKind::Dir,
            FileType::Symlink => NodeKind::Symlink,
            FileType::BlockDevice => NodeKind::Dev,
            FileType::CharacterDevice => NodeKind::Chardev,
            FileType::Fifo => NodeKind::Fifo,
            FileType::Socket => NodeKind::Socket,
            FileType::Unknown => return Err(io::Error::other("its type is unknown")),
        };
        let mtime = OffsetDateTime::UNIX_EPOCH
            + time::Duration::seconds(metadata.mtime().clamp(EARLIEST, LATEST))
            + time::Duration::nanoseconds(metadata.mtime_nsec());
        let target =
            if kind == NodeKind::Symlink { fs::read_link(path)?.into_os_string() } else { OsString::new() };
        Ok(Node {
            name: tree::escape(name.as_bytes()),
            kind,
            mode: tree::go_mode(kind, metadata.mode()),
            mtime,
            atime: mtime,
            uid: metadata.uid(),
            gid: metadata.gid(),
            links: 0,
            inode: 0,
            device_id: 0,
            size: if kind == NodeKind::File { metadata.len() } else { 0 },
            linktarget: target.to_string_lossy().into_owned(),
            linktarget_raw: target.into_string().err().map(|raw| Base64(raw.into_vec())),
            extended_attributes: self.attributes(path)?,
            device: metadata.rdev(),
            content: None,
            subtree: None,
        })
    }

    /// Reads the extended attributes, which include ACLs.
    fn attributes(&mut self, path: &Path) -> io::Result<Vec<Attribute>> {
        let buffer = &mut self.attribute_buffer;
        let length = match rustix::fs::llistxattr(path, &mut buffer[..]) {
            Err(Errno::NOTSUP) => 0,
            length => length?,
        };
        let list = String::from_utf8(buffer[..length].to_vec())
            .map_err(|_| io::Error::other("the name of one of its extended attributes is not UTF-8"))?;
        let mut names: Vec<&str> = list.split_terminator('\0').collect();
        names.sort_unstable();
        let read = |name: &str| {
            let length = rustix::fs::lgetxattr(path, name, &mut buffer[..])?;
            Ok(Attribute { name: name.to_owned(), value: Base64(buffer[..length].to_vec()) })
        };
        names.into_iter().map(read).collect()
    }

    fn save_directory(&mut self, path: &Path, shown: &Path, depth: usize) -> Result<Id> {
        let open = || -> io::Result<(Directory, Vec<OsString>)> {
            if depth > MAX_DEPTH {
                return Err(io::Error::other(format!("it is more than {MAX_DEPTH} directories deep")));
            }
            let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
            Ok((Directory::open(path)?, names))
        };
        let (directory, mut names) = open().map_err(could_not("read", shown))?;
        names.sort_unstable();
        let mut nodes = Vec::with_capacity(names.len());
        for name in names {
            nodes.push(self.save_entry(&directory.entry(&name), &shown.join(&name), depth + 1)?);
        }
        self.save_tree(nodes)
    }

    fn save_tree(&mut self, nodes: Vec<Node>) -> Result<Id> {
        let mut json = to_json(&Tree { nodes });
        json.push(b'\n');
        self.save_blob(BlobKind::Tree, &json)
    }

    fn save_file(&mut self, path: &Path, shown: &Path, metadata: &Metadata) -> Result<Vec<Id>> {
        let size = metadata.len();
        let is_sparse = metadata.blocks() * 512 < size;
        let mut file = File::open(path).map_err(could_not("read", shown))?;
        let mut content = Vec::new();
        // The buffer holds the bytes that begin at `position`.
        let mut buffer = Vec::with_capacity(size.min(MAX_CHUNK as u64) as usize);
        let mut position = 0;
        while position < size {
            self.lock.check()?;
            if is_sparse
                && hole_at(&file, position, size).map_err(could_not("read", shown))? >= MAX_CHUNK as u64
            {
                content.push(self.save_hole()?);
                buffer.clear();
                position += MAX_CHUNK as u64;
                continue;
            }
            fill(&mut buffer, &mut file, position, size).map_err(could_not("read", shown))?;
            let length = self.chunker.cut(&buffer);
            content.push(self.save_blob(BlobKind::Data, &buffer[..length])?);
            buffer.drain(..length);
            position += length as u64;
        }
        self.summary.total_files_processed += 1;
        self.summary.total_bytes_processed += size;
        Ok(content)
    }

    fn save_hole(&mut self) -> Result<Id> {
        let id = match self.hole {
            Some(id) => id,
            None => self.save_blob(BlobKind::Data, &vec![0; MAX_CHUNK])?,
        };
        Ok(*self.hole.insert(id))
    }

    fn save_blob(&mut self, kind: BlobKind, bytes: &[u8]) -> Result<Id> {
        let id = Id::of(bytes);
        if !self.index.contains(kind, id) && self.added.insert((kind, id)) {
            self.packer.add(kind, id, bytes)?;
        }
        Ok(id)
    }
}

/// Returns the length of the hole that begins at `position`.
fn hole_at(file: &File, position: u64, size: u64) -> io::Result<u64> {
    match rustix::fs::seek(file, rustix::fs::SeekFrom::Data(position)) {
        Err(Errno::NXIO) => Ok(size - position),
        data => Ok(data? - position),
    }
}

/// Extends the buffer to the largest chunk that can begin at `position`.
fn fill(buffer: &mut Vec<u8>, file: &mut File, position: u64, size: u64) -> io::Result<()> {
    let wanted = (size - position).min(MAX_CHUNK as u64);
    let present = buffer.len() as u64;
    file.seek(SeekFrom::Start(position + present))?;
    file.take(wanted - present).read_to_end(buffer)?;
    if buffer.len() as u64 == wanted { Ok(()) } else { Err(io::Error::other("it changed during the backup")) }
}
