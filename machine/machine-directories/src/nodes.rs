//! Mirrors the cache of the machine's kernel, with a node for each known file and the names of that file. After a
//! change on the workstation, the mirror stays as stale as the kernel's cache until the kernel is notified.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use crate::object::{Identity, Stat, Version};
use crate::watch::{Watch, Watched, Watcher};

/// The root of the filesystem.
pub(crate) const ROOT: u64 = 1;

/// A directory's node and a name in it.
pub(crate) type Name = (u64, OsString);

/// The scope within which a file has only one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Scope {
    /// The file has a separate node in each share. Directories use this scope, since the kernel allows a directory only
    /// one name.
    Share(u32),
    /// All writable shares use one node for the file, and all read-only shares use another. Files other than
    /// directories use this scope, so that locks and memory mappings work across overlapping shares.
    Everywhere { is_read_only: bool },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    File,
    /// The root of a share. Its node stands for a path instead of a particular file, so it stays valid when the file at
    /// that path is replaced.
    Source,
    /// A node without a real file: either the root directory that contains the shares, or the special file from which
    /// the machine reads changes.
    Virtual,
    /// A placeholder node that stands in for a file while a change is replayed. It is never cached.
    Phantom,
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) role: Role,
    pub(crate) share: u32,
    /// The attributes that were last sent to the kernel.
    pub(crate) shown: Stat,
    /// The kernel's reference count: lookups of this node minus forgets.
    pub(crate) lookups: u64,
    pub(crate) names: Vec<Name>,
    /// The name that was most recently removed from the file on the workstation.
    pub(crate) former: Option<Name>,
    pub(crate) children: HashMap<OsString, u64>,
    /// The names in this directory that the kernel caches as missing, with a long timeout.
    pub(crate) absent: HashSet<OsString>,
    /// The version of the content or the listing in the kernel's cache, if that is known.
    pub(crate) cached: Option<Version>,
    pub(crate) was_opened: bool,
    pub(crate) handles: Vec<u64>,
    pub(crate) watched: Option<Watched>,
    /// A directory's descriptor, which finds the directory even after it is moved.
    pub(crate) locator: Option<Arc<OwnedFd>>,
    pub(crate) key: Option<(Scope, Identity)>,
}

impl Node {
    /// Whether inotify reports every change in this directory.
    pub(crate) fn is_watched(&self) -> bool {
        self.watched.is_some_and(|watched| watched.sees_all)
    }
}

#[derive(Debug)]
pub(crate) struct Nodes {
    nodes: HashMap<u64, Node>,
    by_key: HashMap<(Scope, Identity), u64>,
    last: u64,
    pub(crate) watch: Watch,
    pub(crate) locators: u64,
}

impl Nodes {
    /// Creates a mirror whose node numbers start after `last`.
    pub(crate) fn new(last: u64) -> Self {
        Self { nodes: HashMap::new(), by_key: HashMap::new(), last, watch: Watch::new(), locators: 0 }
    }

    /// Allocates an unused number.
    pub(crate) fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(crate) fn insert(&mut self, id: u64, node: Node) {
        self.by_key.extend(node.key.map(|key| (key, id)));
        self.nodes.insert(id, node);
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Node> {
        self.nodes.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Node> {
        self.nodes.get_mut(&id)
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&Node) -> bool) -> Vec<u64> {
        let mut ids: Vec<_> =
            self.nodes.iter().filter(|(_, node)| is_wanted(node)).map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn by_key(&self, key: (Scope, Identity)) -> Option<u64> {
        self.by_key.get(&key).copied()
    }

    pub(crate) fn find(&self, (parent, name): &Name) -> Option<u64> {
        self.get(*parent)?.children.get(name).copied()
    }

    pub(crate) fn at(&self, name: &Name) -> Option<(u64, &Node)> {
        self.find(name).and_then(|id| Some((id, self.get(id)?)))
    }

    /// Iterates over the names of a node and its ancestors, starting with the node.
    pub(crate) fn ancestry(&self, id: u64) -> impl Iterator<Item = &Name> {
        let name = |id: u64| self.get(id)?.names.first();
        std::iter::successors(name(id), move |(parent, _)| name(*parent))
    }

    /// Returns the node's path on the machine, or `None` if its chain of parents does not reach the root.
    pub(crate) fn path(&self, id: u64) -> Option<PathBuf> {
        let names: Vec<_> = self.ancestry(id).collect();
        let top = names.last().map_or(id, |(parent, _)| *parent);
        (top == ROOT).then(|| names.iter().rev().map(|(_, name)| name).collect())
    }

    /// Gives a name to a node. Returns false if that would put a directory inside itself.
    pub(crate) fn bind(&mut self, name: &Name, id: u64) -> bool {
        if self.find(name) == Some(id) {
            return true;
        }
        let Some(node) = self.get(id) else { return false };
        let is_inside = || name.0 == id || self.ancestry(name.0).any(|(parent, _)| *parent == id);
        if node.shown.is_dir() && is_inside() {
            return false;
        }
        let old = if node.shown.is_dir() { node.names.first().cloned() } else { None };
        let Some(parent) = self.get_mut(name.0) else { return false };
        parent.absent.remove(&name.1);
        if let Some(replaced) = parent.children.insert(name.1.clone(), id) {
            self.drop_name(replaced, name);
        }
        self.nodes.entry(id).and_modify(|node| node.names.push(name.clone()));
        if let Some(old) = old {
            self.unbind(&old);
        }
        true
    }

    /// Takes a name away, and returns the node that had it.
    pub(crate) fn unbind(&mut self, name: &Name) -> Option<u64> {
        let id = self.get_mut(name.0)?.children.remove(&name.1)?;
        self.drop_name(id, name);
        self.collect(name.0);
        Some(id)
    }

    fn drop_name(&mut self, id: u64, name: &Name) {
        if let Some(node) = self.get_mut(id) {
            node.names.retain(|other| other != name);
            node.former = Some(name.clone());
        }
    }

    pub(crate) fn rename(&mut self, from: &Name, to: &Name) {
        match self.find(from) {
            Some(id) => {
                self.bind(to, id);
                self.unbind(from);
            }
            None => _ = self.unbind(to),
        }
    }

    pub(crate) fn exchange(&mut self, one: &Name, other: &Name) {
        for (id, name) in [(self.unbind(one), other), (self.unbind(other), one)] {
            if let Some(id) = id {
                self.bind(name, id);
            }
        }
    }

    /// Excludes a node from future lookups, because the kernel considers it removed.
    pub(crate) fn retire(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if let Some(key) = node.key.take() {
            self.by_key.remove(&key);
        }
        self.locators -= u64::from(node.locator.take().is_some());
        self.watch.remove(node.watched.take(), Watcher::Node(id));
    }

    pub(crate) fn forget(&mut self, id: u64, count: u64) {
        if let Some(node) = self.get_mut(id) {
            node.lookups = node.lookups.saturating_sub(count);
            self.collect(id);
        }
    }

    /// Drops a node if it is unreferenced, and then each parent directory that only this node kept alive. A directory
    /// with a cached child is kept even if its own lookup count is zero. That happens when the kernel still holds the
    /// child, for example for an inotify watch.
    pub(crate) fn collect(&mut self, id: u64) {
        let is_unused = |node: &Node| {
            matches!(node.role, Role::File | Role::Phantom)
                && node.lookups == 0
                && node.children.is_empty()
                && node.handles.is_empty()
        };
        let mut candidates = vec![id];
        while let Some(id) = candidates.pop() {
            if self.get(id).is_some_and(is_unused) {
                candidates.extend(self.remove(id));
            }
        }
    }

    /// Drops a node even if it is still referenced, and returns its parents.
    pub(crate) fn remove(&mut self, id: u64) -> Vec<u64> {
        self.retire(id);
        let Some(node) = self.nodes.remove(&id) else { return Vec::new() };
        for (name, child) in node.children {
            self.drop_name(child, &(id, name));
        }
        for (parent, name) in &node.names {
            self.get_mut(*parent).and_then(|parent| parent.children.remove(name));
        }
        node.names.into_iter().map(|(parent, _)| parent).collect()
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::FileType;

    use super::*;

    fn with_root() -> Nodes {
        let mut nodes = Nodes::new(ROOT);
        nodes.insert(ROOT, Node { role: Role::Virtual, ..Node::default() });
        nodes
    }

    fn add(nodes: &mut Nodes, parent: u64, name: &str, kind: FileType) -> u64 {
        let id = nodes.number();
        nodes.insert(id, Node { shown: Stat::invented(id, kind), lookups: 1, ..Node::default() });
        assert!(nodes.bind(&(parent, name.into()), id));
        id
    }

    #[test]
    fn a_directory_has_one_name_and_is_never_inside_itself() {
        let mut nodes = with_root();
        let outer = add(&mut nodes, ROOT, "a", FileType::Directory);
        let inner = add(&mut nodes, outer, "b", FileType::Directory);
        assert!(nodes.bind(&(ROOT, "c".into()), outer));
        assert_eq!((nodes.path(inner), nodes.find(&(ROOT, "a".into()))), (Some("c/b".into()), None));
        assert!(!nodes.bind(&(inner, "d".into()), outer));
    }

    #[test]
    fn a_forgotten_directory_lasts_as_long_as_a_file_in_it() {
        let mut nodes = with_root();
        let dir = add(&mut nodes, ROOT, "a", FileType::Directory);
        let file = add(&mut nodes, dir, "f", FileType::RegularFile);
        nodes.forget(dir, 1);
        assert_eq!(nodes.path(file), Some("a/f".into()));
        nodes.forget(file, 1);
        assert_eq!(nodes.select(|_| true), [ROOT]);
    }

    #[test]
    fn names_are_exchanged_and_overwritten() {
        let mut nodes = with_root();
        let [a, b] = ["a", "b"].map(|name| add(&mut nodes, ROOT, name, FileType::RegularFile));
        nodes.exchange(&(ROOT, "a".into()), &(ROOT, "b".into()));
        assert_eq!((nodes.path(a), nodes.path(b)), (Some("b".into()), Some("a".into())));
        nodes.rename(&(ROOT, "a".into()), &(ROOT, "b".into()));
        assert_eq!((nodes.path(a), nodes.path(b)), (None, Some("b".into())));
    }
}
