//! The numbers by which the machine's kernel names files. A number leads to a file by its name, so nothing is kept open.
//! When a file is replaced on the workstation, its name gets a new number: programs that have the old one open go on with
//! it. The old number leads to the new file from then on, for a container that was given that file alone.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::time::Instant;

use rustix::fs::{FileType, Stat};
use rustix::io::Errno;

/// The number of the directory that is served.
pub(crate) const ROOT: u64 = 1;

/// All files that the machine's kernel knows.
#[derive(Debug)]
pub(crate) struct Nodes {
    nodes: HashMap<u64, Node>,
    by_name: HashMap<(u64, OsString), u64>,
    next: u64,
}

#[derive(Debug)]
pub(crate) struct Node {
    parent: u64,
    name: OsString,
    kind: FileType,
    /// What it was when the kernel was notified of it.
    pub(crate) inode: u64,
    /// The kernel was notified that its name stands for another file.
    pub(crate) is_replaced: bool,
    /// How often the kernel was notified of it, less how often it forgot it.
    lookups: u64,
    /// Its name was removed or given to another.
    is_removed: bool,
    /// Time of change and size that the kernel last received.
    pub(crate) reported: Option<(i64, i64, i64)>,
    /// When the machine changed it last.
    pub(crate) changed: Option<Instant>,
    pub(crate) watched: Watched,
    pub(crate) was_opened: bool,
}

/// Which changes in a directory inotify reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watched {
    /// Not tried yet.
    No,
    /// Not all: other computers write to its filesystem, or there are no watches left.
    Partly,
    Fully,
}

impl Nodes {
    pub(crate) fn new() -> Self {
        let root = Node {
            parent: ROOT,
            name: OsString::new(),
            kind: FileType::Directory,
            inode: 0,
            is_replaced: false,
            lookups: 1,
            is_removed: false,
            reported: None,
            changed: None,
            watched: Watched::No,
            was_opened: false,
        };
        Self { nodes: HashMap::from([(ROOT, root)]), by_name: HashMap::new(), next: ROOT + 1 }
    }

    /// Counts that the kernel is notified of a file, and says its number.
    pub(crate) fn look_up(&mut self, parent: u64, name: &OsStr, kind: FileType, inode: u64) -> u64 {
        let key = (parent, name.to_owned());
        if let Some(id) = self.by_name.get(&key).copied()
            && let Some(node) = self.nodes.get_mut(&id)
        {
            if (node.kind, node.inode) == (kind, inode) {
                node.lookups += 1;
                return id;
            }
            // The kernel takes a file for broken that becomes a directory.
            node.is_removed = node.kind != kind;
        }
        let id = self.next;
        self.next += 1;
        self.by_name.insert(key, id);
        let name = name.to_owned();
        let node = Node {
            parent,
            name,
            kind,
            inode,
            is_replaced: false,
            lookups: 1,
            is_removed: false,
            reported: None,
            changed: None,
            watched: Watched::No,
            was_opened: false,
        };
        self.nodes.insert(id, node);
        id
    }

    pub(crate) fn forget(&mut self, id: u64, count: u64) {
        let Some(node) = self.nodes.get_mut(&id).filter(|_| id != ROOT) else { return };
        node.lookups = node.lookups.saturating_sub(count);
        if node.lookups == 0
            && let Some(node) = self.nodes.remove(&id)
        {
            let key = (node.parent, node.name);
            // The name may have another number by now.
            if self.by_name.get(&key) == Some(&id) {
                self.by_name.remove(&key);
            }
        }
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Node> {
        self.nodes.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Node> {
        self.nodes.get_mut(&id)
    }

    /// The number of a name that the kernel knows.
    pub(crate) fn find(&self, parent: u64, name: &OsStr) -> Option<u64> {
        self.by_name.get(&(parent, name.to_owned())).copied()
    }

    /// Whether a node still has its name, and is this file.
    pub(crate) fn is_current(&self, id: u64, stat: &Stat) -> bool {
        self.get(id).is_some_and(|node| {
            (node.inode, node.kind) == (stat.st_ino, FileType::from_raw_mode(stat.st_mode))
                && self.find(node.parent, &node.name) == Some(id)
        })
    }

    /// All nodes below these, at any depth.
    pub(crate) fn below(&self, tops: &BTreeSet<u64>) -> Vec<u64> {
        if !tops
            .iter()
            .filter_map(|id| self.get(*id))
            .any(|node| node.kind == FileType::Directory && !node.is_removed)
        {
            return Vec::new();
        }
        let parent = |id: &u64| self.get(*id).filter(|_| *id != ROOT).map(|node| node.parent);
        let is_below = |id: &u64| {
            std::iter::successors(parent(id), parent)
                .take(self.nodes.len())
                .any(|above| tops.contains(&above))
        };
        self.by_name.values().copied().filter(is_below).collect()
    }

    /// A name was removed.
    pub(crate) fn remove(&mut self, parent: u64, name: &OsStr) {
        if let Some(id) = self.by_name.remove(&(parent, name.to_owned()))
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.is_removed = true;
        }
    }

    /// A file was given another name, whose former file is gone.
    pub(crate) fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) {
        self.remove(to.0, to.1);
        if let Some(id) = self.by_name.remove(&(from.0, from.1.to_owned())) {
            self.place(id, to);
        }
    }

    /// Two files changed their names.
    pub(crate) fn exchange(&mut self, one: (u64, &OsStr), other: (u64, &OsStr)) {
        let first = self.by_name.remove(&(one.0, one.1.to_owned()));
        let second = self.by_name.remove(&(other.0, other.1.to_owned()));
        for (id, place) in [(first, other), (second, one)] {
            if let Some(id) = id {
                self.place(id, place);
            }
        }
    }

    fn place(&mut self, id: u64, (parent, name): (u64, &OsStr)) {
        if let Some(node) = self.nodes.get_mut(&id) {
            (node.parent, node.name) = (parent, name.to_owned());
            self.by_name.insert((parent, name.to_owned()), id);
        }
    }

    /// The directory of a file and its name there; the root is `.` in itself.
    pub(crate) fn name(&self, id: u64) -> Result<(u64, &OsStr), Errno> {
        if id == ROOT {
            return Ok((ROOT, OsStr::new(".")));
        }
        match self.nodes.get(&id) {
            Some(node) if !node.is_removed => Ok((node.parent, &node.name)),
            Some(_) => Err(Errno::NOENT),
            None => Err(Errno::STALE),
        }
    }

    /// The names from the root to a file.
    pub(crate) fn path(&self, mut id: u64) -> Result<Vec<&OsStr>, Errno> {
        let mut names = Vec::new();
        while id != ROOT {
            // A machine that sends invalid requests cannot make a cycle longer than this.
            if names.len() > self.nodes.len() {
                return Err(Errno::LOOP);
            }
            let (parent, name) = self.name(id)?;
            names.push(name);
            id = parent;
        }
        names.reverse();
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: FileType = FileType::RegularFile;

    fn name(text: &str) -> &OsStr {
        OsStr::new(text)
    }

    #[test]
    fn a_file_that_is_replaced_is_another_one() {
        let mut nodes = Nodes::new();
        let old = nodes.look_up(ROOT, name("f"), FILE, 1);
        let new = nodes.look_up(ROOT, name("f"), FILE, 2);
        assert_ne!(old, new);
        assert_eq!(nodes.path(old), Ok(vec![name("f")]), "it leads to the new one");
        nodes.forget(old, 1);
        assert_eq!(nodes.look_up(ROOT, name("f"), FILE, 2), new);
    }

    #[test]
    fn a_file_keeps_its_number_while_its_directory_moves() {
        let mut nodes = Nodes::new();
        let dir = nodes.look_up(ROOT, name("a"), FileType::Directory, 9);
        let file = nodes.look_up(dir, name("f"), FILE, 1);
        assert_eq!(nodes.path(file), Ok(vec![name("a"), name("f")]));
        nodes.rename((ROOT, name("a")), (ROOT, name("b")));
        assert_eq!(nodes.path(file), Ok(vec![name("b"), name("f")]));
        assert_eq!(nodes.look_up(dir, name("f"), FILE, 1), file);
    }

    #[test]
    fn a_name_that_was_removed_stands_for_a_new_file_afterwards() {
        let mut nodes = Nodes::new();
        let old = nodes.look_up(ROOT, name("f"), FILE, 1);
        nodes.remove(ROOT, name("f"));
        assert_eq!(nodes.path(old), Err(Errno::NOENT));
        let new = nodes.look_up(ROOT, name("f"), FILE, 1);
        assert_ne!(new, old);
        nodes.forget(old, 1);
        assert_eq!(nodes.path(old), Err(Errno::STALE));
        assert_eq!(nodes.path(new), Ok(vec![name("f")]), "forgetting the old one does not touch it");
        let directory = nodes.look_up(ROOT, name("f"), FileType::Directory, 9);
        assert_ne!(directory, new, "a file does not become a directory");
    }

    #[test]
    fn names_are_exchanged_and_overwritten() {
        let mut nodes = Nodes::new();
        let a = nodes.look_up(ROOT, name("a"), FILE, 1);
        let b = nodes.look_up(ROOT, name("b"), FILE, 1);
        nodes.exchange((ROOT, name("a")), (ROOT, name("b")));
        assert_eq!((nodes.path(a), nodes.path(b)), (Ok(vec![name("b")]), Ok(vec![name("a")])));
        nodes.rename((ROOT, name("a")), (ROOT, name("b")));
        assert_eq!((nodes.path(a), nodes.path(b)), (Err(Errno::NOENT), Ok(vec![name("b")])));
    }
}
