//! Finds the workstation's file behind a node. No path can escape a share: only the machine follows symbolic links, and
//! a moved directory is used only while it is inside the share.

use std::collections::{BTreeMap, HashMap};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::FileType;
use rustix::io::{Errno, Result};
use rustix::process::{Resource, getrlimit};

use crate::export::Export;
use crate::nodes::{Name, Node, Nodes, ROOT, Role, Scope};
use crate::object::{Identity, Object, Stat, link};
use crate::owner::Owners;
use crate::watch::{Watched, Watcher};

/// The node of `hostos_api::changes::FILE`.
pub(crate) const CHANGES: u64 = 2;

/// The maximum path length of a watched directory. Changes below a longer path could not be replayed.
const LONGEST_WATCHED_PATH: usize = 3500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Shares are entries of the root. The kernel checks permissions, and changes are replayed.
    Virtiofs,
    /// The only share is the root. The kernel checks no permissions, and takes notifications.
    Serial,
}

/// A share, together with the file or directory that its path on the workstation leads to.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) export: Arc<Export>,
    pub(crate) node: u64,
    /// The file that was last at the source path. It is served while that path does not exist.
    last: Object,
    /// The directory that holds the source.
    pub(crate) parent: Option<Watched>,
}

#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(crate) node: u64,
    pub(crate) file: Arc<OwnedFd>,
    pub(crate) export: Arc<Export>,
}

#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) transport: Transport,
    pub(crate) nodes: Nodes,
    pub(crate) sources: BTreeMap<u32, Source>,
    pub(crate) handles: HashMap<u64, Handle>,
    pub(crate) owners: Owners,
    devices: Vec<(u32, u32)>,
    max_locators: u64,
}

impl Tree {
    pub(crate) fn new(transport: Transport) -> Self {
        let mut nodes = Nodes::new(ROOT);
        if transport == Transport::Virtiofs {
            // The mount outlives a server, so derive node ids from the time to avoid reusing an earlier server's ids.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            nodes = Nodes::new(CHANGES + ((now.as_millis() as u64) << 20));
            for (id, kind) in [(ROOT, FileType::Directory), (CHANGES, FileType::RegularFile)] {
                nodes.insert(
                    id,
                    Node { role: Role::Virtual, shown: Stat::invented(id, kind), ..Node::default() },
                );
            }
        }
        Self {
            transport,
            nodes,
            sources: BTreeMap::new(),
            handles: HashMap::new(),
            owners: Owners::default(),
            devices: Vec::new(),
            max_locators: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2,
        }
    }

    pub(crate) fn add(&mut self, export: Export) -> Result<()> {
        let number = export.number;
        let export = Arc::new(export);
        if self.sources.contains_key(&number) {
            return Err(Errno::EXIST);
        }
        let last = Object::new(Arc::new(Export::open(&export.source)?), &export, export.source.clone())?;
        if !last.stat.is_dir() && !last.stat.is_file() {
            return Err(Errno::INVAL);
        }
        let id = if self.transport == Transport::Serial { ROOT } else { self.nodes.number() };
        let watched = self.nodes.watch.add(&last.fd, Watcher::Node(id));
        let shown = self.present(&last);
        self.nodes.insert(id, Node { role: Role::Source, share: number, shown, watched, ..Node::default() });
        if id != ROOT {
            self.nodes.bind(&(ROOT, number.to_string().into()), id);
        }
        self.sources.insert(number, Source { export, node: id, last, parent: None });
        self.follow(number);
        Ok(())
    }

    pub(crate) fn remove(&mut self, number: u32) {
        let Some(source) = self.sources.remove(&number) else { return };
        self.nodes.watch.remove(source.parent, Watcher::Share(number));
        let is_its = |node: &Node| node.role == Role::File && node.share == number && node.shown.is_dir();
        for id in self.nodes.select(is_its).into_iter().chain([source.node]) {
            self.nodes.remove(id);
        }
        let open = self.handles.iter().filter(|(_, handle)| handle.export.number == number);
        for (handle, node) in open.map(|(number, handle)| (*number, handle.node)).collect::<Vec<_>>() {
            // The file may be open through another share that also contains it.
            match self.by_name(node) {
                Some(object) => _ = self.handles.entry(handle).and_modify(|open| open.export = object.export),
                None => self.close(handle),
            }
        }
    }

    /// Discards the state left from the machine's previous boot.
    pub(crate) fn reset(&mut self) {
        self.handles.clear();
        for id in self.nodes.select(|node| matches!(node.role, Role::File | Role::Phantom)) {
            self.nodes.remove(id);
        }
        for source in self.sources.values() {
            if let Some(node) = self.nodes.get_mut(source.node) {
                node.handles.clear();
                node.absent.clear();
            }
        }
    }

    /// Reopens a share's source path, and returns whether another file is there now.
    pub(crate) fn follow(&mut self, number: u32) -> bool {
        let Some(source) = self.sources.get_mut(&number) else { return false };
        let watch = &mut self.nodes.watch;
        let watcher = Watcher::Share(number);
        let parent = source.export.source.parent().and_then(|parent| Export::open(parent).ok());
        let watched = parent.and_then(|parent| watch.add(&parent, watcher));
        watch.remove(std::mem::replace(&mut source.parent, watched), watcher);
        let Ok(now) = source.object() else { return false };
        let is_new = now.stat.identity != source.last.stat.identity;
        if is_new {
            let watched = watch.add(&now.fd, Watcher::Node(source.node));
            self.nodes.retire(source.node);
            if let Some(node) = self.nodes.get_mut(source.node) {
                node.watched = watched;
                node.cached = None;
            }
        }
        source.last = now;
        is_new
    }

    /// The file behind a node.
    pub(crate) fn resolve(&self, id: u64) -> Result<Object> {
        let node = self.nodes.get(id).ok_or(Errno::STALE)?;
        // On ESTALE the kernel looks the path up again, which helps only if the node still has a name.
        let gone = if node.names.is_empty() { Errno::NOENT } else { Errno::STALE };
        match node.role {
            Role::Source => self.sources.get(&node.share).ok_or(Errno::STALE)?.object(),
            Role::Virtual => Err(Errno::PERM),
            Role::Phantom => Err(Errno::STALE),
            Role::File if node.shown.is_dir() => self.directory(id, node.shown.identity).ok_or(gone),
            Role::File => {
                self.by_name(id).or_else(|| self.by_handle(*node.handles.first()?).ok()).ok_or(gone)
            }
        }
    }

    /// The directory behind a node.
    pub(crate) fn dir(&self, id: u64) -> Result<Object> {
        match self.nodes.get(id) {
            Some(node) if !node.shown.is_dir() => Err(Errno::NOTDIR),
            _ => self.resolve(id),
        }
    }

    /// Opens the file that currently has this name.
    pub(crate) fn at(&self, (parent, name): &Name) -> Result<Object> {
        self.dir(*parent)?.child(name)
    }

    /// Whether the kernel's cached entry for this name is still correct.
    pub(crate) fn is_current(&self, name: &Name) -> bool {
        self.nodes.at(name).is_some_and(|(_, node)| {
            node.role == Role::Source
                || self.at(name).is_ok_and(|now| now.stat.identity == node.shown.identity)
        })
    }

    fn directory(&self, mut id: u64, identity: Identity) -> Option<Object> {
        let mut names = Vec::new();
        let mut object = loop {
            let node = self.nodes.get(id)?;
            let source = self.sources.get(&node.share)?;
            if node.role == Role::Source {
                break source.object().ok()?;
            }
            if let Some(object) = node.locator.as_ref().and_then(|locator| source.locate(locator)) {
                break object;
            }
            let (parent, name) = node.names.first()?;
            names.push(name);
            id = *parent;
        };
        for name in names.into_iter().rev() {
            object = object.child(name).ok()?;
        }
        (object.stat.identity == identity).then_some(object)
    }

    fn by_name(&self, id: u64) -> Option<Object> {
        let node = self.nodes.get(id)?;
        let mut named = node.names.iter().filter_map(|name| self.at(name).ok());
        named.find(|object| object.stat.identity == node.shown.identity)
    }

    pub(crate) fn by_handle(&self, number: u64) -> Result<Object> {
        let handle = self.handles.get(&number).ok_or(Errno::BADF)?;
        Object::new(Arc::clone(&handle.file), &handle.export, PathBuf::new())
    }

    /// Returns the file that has replaced this node's file on the workstation. A container that mounts the single file
    /// continues with the replacement.
    pub(crate) fn successor(&self, id: u64) -> Option<Object> {
        let node = self.nodes.get(id).filter(|node| node.role == Role::File && node.shown.is_file())?;
        let object = self.at(node.names.first().or(node.former.as_ref())?).ok()?;
        object.stat.is_file().then(|| Object { path: PathBuf::new(), ..object })
    }

    /// The node that a file has, if any.
    pub(crate) fn node_of(&self, object: &Object) -> Option<u64> {
        self.nodes.by_key(key(object))
    }

    /// Records a lookup that gives the kernel this file under `name`.
    pub(crate) fn enter(&mut self, name: &Name, mut object: Object) -> Result<(u64, Stat)> {
        let id = self.node_of(&object).unwrap_or_else(|| self.add_node(&mut object));
        if !self.nodes.bind(name, id) {
            self.nodes.collect(id);
            return Err(Errno::STALE);
        }
        self.count_lookup(id, &object)
    }

    /// Records a lookup of a new file that has no name.
    pub(crate) fn enter_unnamed(&mut self, mut object: Object) -> Result<(u64, Stat)> {
        let id = self.add_node(&mut object);
        self.count_lookup(id, &object)
    }

    fn count_lookup(&mut self, id: u64, object: &Object) -> Result<(u64, Stat)> {
        let shown = self.present(object);
        let node = self.nodes.get_mut(id).ok_or(Errno::STALE)?;
        node.shown = shown;
        node.lookups += 1;
        Ok((id, shown))
    }

    fn add_node(&mut self, object: &mut Object) -> u64 {
        let id = self.nodes.number();
        let share = object.export.number;
        let mut node = Node { share, shown: object.stat, key: Some(key(object)), ..Node::default() };
        if object.stat.is_dir() && object.path.as_os_str().len() < LONGEST_WATCHED_PATH {
            node.watched = self.nodes.watch.add(&object.fd, Watcher::Node(id));
            // The directory may have changed before the watch began.
            let _ = object.refresh();
            // Keep the descriptor only if the directory is on the share's own filesystem. An open descriptor would
            // prevent the user from unmounting another filesystem inside the share.
            let device = self.sources.get(&share).map(|source| source.last.stat.identity.device);
            if self.nodes.locators < self.max_locators && device == Some(object.stat.identity.device) {
                node.locator = Some(Arc::clone(&object.fd));
                self.nodes.locators += 1;
            }
        }
        self.nodes.insert(id, node);
        id
    }

    /// Returns a file's attributes as the machine sees them.
    pub(crate) fn present(&mut self, object: &Object) -> Stat {
        let mut stat = object.stat;
        stat.serial = self.serial(stat.identity.device, stat.identity.inode);
        if let Some(record) = self.owners.read(object) {
            record.apply(&mut stat);
        }
        stat
    }

    /// Maps a device and inode number to an inode number that is unique across filesystems.
    pub(crate) fn serial(&mut self, device: (u32, u32), inode: u64) -> u64 {
        let index = self.devices.iter().position(|known| *known == device).unwrap_or_else(|| {
            self.devices.push(device);
            self.devices.len() - 1
        });
        inode ^ (index as u64) << 48
    }

    pub(crate) fn add_handle(&mut self, node: u64, file: OwnedFd, export: Arc<Export>) -> u64 {
        let number = self.nodes.number();
        self.handles.insert(number, Handle { node, file: Arc::new(file), export });
        if let Some(node) = self.nodes.get_mut(node) {
            node.handles.push(number);
            node.was_opened = true;
        }
        number
    }

    pub(crate) fn close(&mut self, number: u64) {
        let Some(handle) = self.handles.remove(&number) else { return };
        if let Some(node) = self.nodes.get_mut(handle.node) {
            node.handles.retain(|other| *other != number);
        }
        self.nodes.collect(handle.node);
    }
}

impl Source {
    /// Returns the file at the source path, or else the file that was last there.
    fn object(&self) -> Result<Object> {
        let at_source = Export::open(&self.export.source)
            .and_then(|fd| Object::new(Arc::new(fd), &self.export, self.export.source.clone()));
        let is_usable =
            |stat: &Stat| stat.kind() == self.last.stat.kind() && !self.export.hides(stat.identity);
        if let Some(object) = at_source.ok().filter(|object| is_usable(&object.stat)) {
            return Ok(object);
        }
        let path = std::fs::read_link(link(&self.last.fd)).map_err(|_| Errno::NOENT)?;
        if self.export.hides_path(&path) {
            return Err(Errno::ACCESS);
        }
        Object::new(Arc::clone(&self.last.fd), &self.export, path)
    }

    /// Finds a directory's current location, provided that it is still in the share.
    fn locate(&self, locator: &Arc<OwnedFd>) -> Option<Object> {
        let path = std::fs::read_link(link(locator)).ok()?;
        let is_inside = path.starts_with(&self.last.path) && !self.export.hides_path(&path);
        Object::new(Arc::clone(locator), &self.export, path)
            .ok()
            .filter(|dir| is_inside && dir.stat.links > 0)
    }

    /// Returns the path at which the machine sees a file of this share.
    pub(crate) fn path_of(&self, object: &Object) -> Option<PathBuf> {
        Some(
            PathBuf::from(self.export.number.to_string())
                .join(object.path.strip_prefix(&self.last.path).ok()?),
        )
    }
}

fn key(object: &Object) -> (Scope, Identity) {
    let Export { number, is_read_only, .. } = *object.export;
    let scope = if object.stat.is_dir() { Scope::Share(number) } else { Scope::Everywhere { is_read_only } };
    (scope, object.stat.identity)
}
