//! One pass over a directory, which brings its catalog up to date. Only entries with a new status are opened.
//!
//! A container controls the directory and may change it meanwhile, so every entry is reached through
//! [`volume_copy::live`]. A mount point becomes an empty directory.

use std::collections::{HashMap, HashSet};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::{Dir, OFlags, Statx, StatxAttributes, makedev};
use rustix::io::Errno;
use volume_copy::live::{self, Inode, open_below, status, unless_gone};

use crate::Id;
use crate::catalog::{Content, Entry, Extras, Listing, Status};
use crate::chunks::Chunks;
use crate::crypto::Base64;
use crate::directory::MAX_DEPTH;
use crate::error::{Error, Result, could_not};
use crate::snapshot::Summary;
use crate::tree::{Attribute, NodeKind};

/// The size from which a file with several names is read only once in a pass. Remembering all would cost much memory.
const LARGE_FILE: u64 = 64 << 10;
/// An upper estimate of the memory that a backup needs for an entry, apart from its name and its extras.
const ENTRY_BYTES: usize = 380;

/// What one pass has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pass {
    /// The number of entries that were new, changed or gone, or whose timestamps could not be trusted. If it is zero,
    /// the backup holds the directory as it was when the pass began.
    pub changes: u64,
    /// The number of entries that changed while they were read. The backup cannot be finished unless it is zero.
    pub unsettled: u64,
    /// The size of the files that were read.
    pub read_bytes: u64,
    /// How long the pass took, without the time in which it waited for uploads.
    pub reading_time: Duration,
}

impl std::ops::AddAssign for Pass {
    fn add_assign(&mut self, other: Self) {
        self.changes += other.changes;
        self.unsettled += other.unsettled;
        self.read_bytes += other.read_bytes;
        self.reading_time += other.reading_time;
    }
}

struct Scan<'a, 'b> {
    chunks: &'a mut Chunks<'b>,
    is_in_memory: bool,
    /// The present entry's path within the snapshot, for messages.
    shown: PathBuf,
    /// The inodes with several names that `summary` includes.
    counted: HashSet<(u64, u64)>,
    /// The large files with several names that this pass has read.
    linked: HashMap<(u64, u64), Entry>,
    /// How much more memory the entries may take. They get half of the machine's.
    budget: u64,
    pass: Pass,
    summary: Summary,
}

/// Updates `top`, which describes the open `directory`. Passes the chunks of all changed files to `chunks`.
pub(crate) fn scan(directory: &OwnedFd, top: &mut Entry, chunks: &mut Chunks<'_>) -> Result<(Pass, Summary)> {
    let start = Instant::now();
    let shown = PathBuf::from(top.file_name());
    let system = rustix::system::sysinfo();
    let mut scan = Scan {
        chunks,
        is_in_memory: live::is_in_memory(directory).map_err(could_not("read", &shown))?,
        shown,
        counted: HashSet::new(),
        linked: HashMap::new(),
        budget: system.totalram * u64::from(system.mem_unit) / 2,
        pass: Pass::default(),
        summary: Summary::default(),
    };
    scan.update_directory(directory, top, 0)?;
    scan.pass.reading_time = start.elapsed().saturating_sub(scan.chunks.waited);
    Ok((scan.pass, scan.summary))
}

impl Scan<'_, '_> {
    fn reading<T>(&self, outcome: Result<T, impl Into<io::Error>>) -> Result<T> {
        outcome.map_err(could_not("read", &self.shown))
    }

    fn update_directory(&mut self, directory: &OwnedFd, entry: &mut Entry, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return self
                .reading(Err(io::Error::other(format!("it is more than {MAX_DEPTH} directories deep"))));
        }
        let now = SystemTime::now();
        let before = self.reading(status(directory, b""))?;
        self.count(&before);
        if entry.status != Status::of(&before) {
            entry.extras = self.reading(extras(Inode::Open(directory.as_fd()), &before))?;
            self.set_status(entry, &before, live::is_settled(&before, now));
        }
        if let Content::Chunks(_) = entry.content {
            entry.content = Content::Directory(Box::default());
        }
        if let Content::Directory(listing) = &mut entry.content {
            self.update_listing(directory, listing, depth)?;
        }
        self.require_unchanged(directory, entry, &before)
    }

    fn update_listing(&mut self, directory: &OwnedFd, listing: &mut Listing, depth: usize) -> Result<()> {
        let earlier_changes = self.pass.changes;
        let names = self.names(directory)?;
        self.pass.changes += adjust_names(&mut listing.entries, names);
        let mut gone = HashSet::new();
        for entry in &mut listing.entries {
            self.chunks.lock.check()?;
            self.shown.push(entry.file_name());
            if !self.update_entry(directory, entry, depth)? {
                self.pass.changes += 1;
                gone.insert(entry.name.clone());
            }
            self.spend(entry.extras.as_deref().map_or(0, Extras::bytes))?;
            self.shown.pop();
        }
        if !gone.is_empty() {
            listing.entries.retain(|entry| !gone.contains(&entry.name));
        }
        if self.pass.changes > earlier_changes {
            listing.tree = None;
        }
        Ok(())
    }

    /// Returns false if the entry must be left out.
    fn update_entry(&mut self, parent: &OwnedFd, entry: &mut Entry, depth: usize) -> Result<bool> {
        let Some(listed) = self.reading(unless_gone(status(parent, &entry.name)))? else {
            return Ok(self.vanished());
        };
        let present = Status::of(&listed);
        let is_mount_point = listed.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
        match (present.kind, is_mount_point) {
            (NodeKind::Dir, true) => {
                *entry =
                    Entry { content: Content::Directory(Box::default()), ..Entry::new(entry.name.clone()) };
                self.set_status(entry, &listed, false);
                Ok(true)
            }
            (_, true) => Ok(false),
            (NodeKind::Dir, false) => {
                match self.reading(unless_gone(open_below(parent, &entry.name, OFlags::DIRECTORY)))? {
                    Some(directory) => self.update_directory(&directory, entry, depth + 1).map(|()| true),
                    None => Ok(self.vanished()),
                }
            }
            (_, false) => {
                self.count(&listed);
                Ok(entry.status == present || self.read_entry(parent, entry)?)
            }
        }
    }

    /// Reads anything but a directory. Returns false if the entry has vanished.
    #[inline(never)]
    fn read_entry(&mut self, parent: &OwnedFd, entry: &mut Entry) -> Result<bool> {
        let Some(handle) = self.reading(unless_gone(open_below(parent, &entry.name, OFlags::PATH)))? else {
            return Ok(self.vanished());
        };
        let now = SystemTime::now();
        let before = self.reading(status(&handle, b""))?;
        let present = Status::of(&before);
        if let Some(first) = self.linked.get(&identity(&before)).filter(|first| first.status == present) {
            *entry = Entry { name: entry.name.clone(), ..first.clone() };
            self.pass.changes += 1;
            return Ok(true);
        }
        let mut is_trusted = live::is_settled(&before, now);
        match present.kind {
            NodeKind::Dir => return Ok(self.vanished()),
            NodeKind::File => {
                let file = match live::reopen(&handle, OFlags::RDONLY) {
                    // A process has a lease on the file. The kernel now asks it to give that up, so a later pass succeeds.
                    Err(Errno::WOULDBLOCK) => return Ok(self.vanished()),
                    opened => self.reading(opened)?,
                };
                is_trusted &= !self.is_in_memory;
                if is_trusted {
                    self.reading(live::start_writeback(&file))?;
                }
                entry.extras = self.reading(extras(Inode::Open(file.as_fd()), &before))?;
                let former: &[Id] = if let Content::Chunks(chunks) = &entry.content { chunks } else { &[] };
                let chunks = self.chunks.save_file(&file, &before, former, &self.shown)?;
                self.pass.read_bytes += present.size;
                self.pass.unsettled += u64::from(chunks.is_none());
                is_trusted &= chunks.is_some();
                entry.content = Content::Chunks(chunks.unwrap_or_default());
            }
            _ => {
                entry.extras = self.reading(extras(Inode::Handle(handle.as_fd()), &before))?;
                entry.content = Content::Chunks(Box::default());
            }
        }
        self.set_status(entry, &before, is_trusted);
        self.require_unchanged(&handle, entry, &before)?;
        if present.links > 1 && present.size >= LARGE_FILE {
            self.linked.insert(identity(&before), entry.clone());
        }
        Ok(true)
    }

    fn set_status(&mut self, entry: &mut Entry, status: &Statx, is_trusted: bool) {
        self.pass.changes += 1;
        entry.status = Status::of(status);
        if !is_trusted {
            entry.status.ctime = None;
        }
    }

    /// Notes if an inode has changed while it was read.
    fn require_unchanged(&mut self, inode: &OwnedFd, entry: &mut Entry, before: &Statx) -> Result<()> {
        if Status::of(&self.reading(status(inode, b""))?) != Status::of(before) {
            self.pass.unsettled += 1;
            self.set_status(entry, before, false);
        }
        Ok(())
    }

    /// Returns the sorted names in a directory.
    fn names(&mut self, directory: &OwnedFd) -> Result<Vec<Box<[u8]>>> {
        let mut names = Vec::new();
        for entry in self.reading(Dir::new(self.reading(directory.try_clone())?))? {
            let entry = self.reading(entry)?;
            let name = entry.file_name().to_bytes();
            if name != b"." && name != b".." {
                self.spend(ENTRY_BYTES + name.len())?;
                names.push(Box::<[u8]>::from(name));
            }
        }
        names.sort_unstable();
        // A name that is deleted and created while the directory is read can appear twice.
        names.dedup();
        Ok(names)
    }

    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.budget = self.budget.checked_sub(bytes as u64).ok_or(Error::TooManyFiles)?;
        Ok(())
    }

    fn vanished(&mut self) -> bool {
        self.pass.unsettled += 1;
        false
    }

    fn count(&mut self, status: &Statx) {
        let Status { kind, links, size, .. } = Status::of(status);
        if links == 0 || self.counted.insert(identity(status)) {
            self.summary.total_files_processed += u64::from(kind == NodeKind::File);
            self.summary.total_bytes_processed = self.summary.total_bytes_processed.saturating_add(size);
            self.summary.total_bytes_allocated += status.stx_blocks * 512;
        }
    }
}

fn identity(status: &Statx) -> (u64, u64) {
    (makedev(status.stx_dev_major, status.stx_dev_minor), status.stx_ino)
}

/// Makes `entries` have exactly the sorted `names`, without a second list of entries. Returns how many were removed.
fn adjust_names(entries: &mut Vec<Entry>, mut names: Vec<Box<[u8]>>) -> u64 {
    if entries.iter().map(|entry| &entry.name).eq(&names) {
        return 0;
    }
    let count = entries.len();
    entries.retain(|entry| names.binary_search(&entry.name).is_ok());
    let removed = count - entries.len();
    names.retain(|name| entries.binary_search_by(|entry| entry.name.cmp(name)).is_err());
    entries.reserve_exact(names.len());
    entries.extend(names.into_iter().map(Entry::new));
    entries.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    removed as u64
}

fn extras(inode: Inode<'_>, status: &Statx) -> io::Result<Option<Box<Extras>>> {
    let mut extras =
        Extras { device: makedev(status.stx_rdev_major, status.stx_rdev_minor), ..Extras::default() };
    for (name, value) in inode.attributes()? {
        let name = String::from_utf8(name)
            .map_err(|_| io::Error::other("the name of one of its extended attributes is not UTF-8"))?;
        extras.attributes.push(Attribute { name, value: Base64(value) });
    }
    extras.attributes.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let Status { kind, links, .. } = Status::of(status);
    if let (Inode::Handle(link), NodeKind::Symlink) = (inode, kind) {
        extras.target = rustix::fs::readlinkat(link, "", Vec::new())?.into_bytes();
    }
    if links > 1 {
        extras.device_id = identity(status).0;
    }
    Ok(extras.unless_empty())
}
