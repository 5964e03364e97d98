//! Turns inotify events into a queue of changes for the machine. The machine's own changes are omitted, because its
//! kernel already knows them. If events are lost or the queue grows too long, the mirror is compared with the real
//! files instead.

use std::collections::VecDeque;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rustix::fs::FileType;
use rustix::fs::inotify::ReadFlags;

use super::Session;
use crate::nodes::{Name, Node, ROOT, Role};
use crate::watch::{Event, Watcher};

/// How long a change waits for related events: the other half of a rename, more writes, or the close.
pub(crate) const PAUSE: Duration = Duration::from_millis(3);
/// The maximum number of queued changes. Each change takes a few round trips, so a longer queue would leave the cache
/// outdated for many seconds.
const MAX_WAITING: usize = 2048;
/// The number of recent changes that are searched when a new change may be merged into an earlier change.
const NEARBY: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum What {
    Create,
    Remove,
    /// The name was moved away, and the file may now have another name. The number pairs this change with the event for
    /// the new name.
    MoveAway(u32),
    Rename(Name),
    Modify,
    /// The file was modified and closed.
    Write,
    Close,
    Attributes,
    /// The name is looked up again, without causing an event.
    Check,
    /// The kernel refetches the attributes of the node with this name, without causing an event.
    Refresh,
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) what: What,
    pub(super) name: Name,
    pub(super) is_dir: bool,
    pub(super) since: Instant,
}

/// The names that a request changes, and the nodes whose content or attributes it changes.
#[derive(Debug, Default)]
pub(super) struct Own {
    pub(super) names: Vec<Name>,
    pub(super) nodes: Vec<u64>,
    pub(super) closed: Option<u64>,
}

impl Own {
    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.closed.is_none()
    }

    fn explains(&self, id: u64, what: &What) -> bool {
        if *what == What::Close { self.closed == Some(id) } else { self.nodes.contains(&id) }
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) waiting: VecDeque<Pending>,
    /// The time since which the queue has been losing changes.
    lost: Option<Instant>,
    /// Whether the machine has been notified and has not yet fetched all changes.
    pub(super) has_rung: bool,
    waker: UnixStream,
}

impl Queue {
    pub(super) fn new(waker: UnixStream) -> Self {
        Self { waiting: VecDeque::new(), lost: None, has_rung: false, waker }
    }

    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.lost = None;
        self.has_rung = false;
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.waiting.is_empty() || self.lost.is_some()
    }

    pub(super) fn mentions(&self, name: &Name) -> bool {
        self.waiting.iter().any(|it| it.name == *name || matches!(&it.what, What::Rename(to) if to == name))
    }

    pub(super) fn wake(&self) {
        // If the waker's buffer is full, the thread wakes anyway.
        let _ = (&self.waker).write(&[0]);
    }

    fn lose(&mut self) {
        if self.lost.is_none() {
            self.lost = Some(Instant::now());
            self.wake();
        }
    }

    pub(super) fn push(&mut self, what: What, name: Name, is_dir: bool) {
        if self.lost.is_some() || self.merge(&what, &name) {
            return;
        }
        if self.waiting.len() >= MAX_WAITING {
            return self.lose();
        }
        if self.waiting.is_empty() {
            self.wake();
        }
        self.waiting.push_back(Pending { what, name, is_dir, since: Instant::now() });
    }

    /// Merges a change into a queued change to the same file, and returns whether that was possible. The search does
    /// not go past a change that creates, removes or renames a file.
    fn merge(&mut self, what: &What, name: &Name) -> bool {
        let keeps_names =
            |what: &What| !matches!(what, What::Create | What::Remove | What::MoveAway(_) | What::Rename(_));
        let nearby = self.waiting.iter_mut().rev().take(NEARBY).take_while(|it| keeps_names(&it.what));
        for earlier in nearby.filter(|it| it.name == *name) {
            match (&earlier.what, what) {
                (What::Modify, What::Close) | (What::Close, What::Modify) => earlier.what = What::Write,
                (What::Write, What::Modify | What::Close) => {}
                (earlier, what) if earlier == what => {}
                _ => continue,
            }
            return true;
        }
        false
    }
}

impl Session {
    /// Queues the pending inotify events, except those that the current request caused.
    pub(super) fn read_events(&mut self) {
        let own = std::mem::take(&mut self.own);
        for event in self.tree.nodes.watch.read() {
            match event.watcher {
                None => self.queue.lose(),
                Some(Watcher::Share(number)) => self.beside_source(number, &event, &own),
                Some(Watcher::Node(id)) => self.in_directory(id, event, &own),
            }
        }
    }

    fn beside_source(&mut self, number: u32, event: &Event, own: &Own) {
        let Some(source) = self.tree.sources.get(&number) else { return };
        if event.name.as_deref() != source.export.source.file_name() {
            return;
        }
        let id = source.node;
        match of_content(event.flags) {
            None => self.follow_source(number),
            Some(what) if !own.explains(id, &what) && !event.flags.contains(ReadFlags::ISDIR) => {
                self.of_node(id, what)
            }
            Some(_) => {}
        }
    }

    fn in_directory(&mut self, dir: u64, event: Event, own: &Own) {
        let Event { flags, cookie, name, .. } = event;
        let is_source = self.tree.nodes.get(dir).is_some_and(|node| node.role == Role::Source);
        let Some(name) = name.map(|name| (dir, name)) else {
            if flags.contains(ReadFlags::IGNORED) && !is_source {
                self.tree.nodes.retire(dir);
            } else if flags.contains(ReadFlags::ATTRIB) && is_source && !own.nodes.contains(&dir) {
                self.of_node(dir, What::Attributes);
            }
            return;
        };
        let known = self.tree.nodes.find(&name);
        let is_dir = flags.contains(ReadFlags::ISDIR);
        if own.names.contains(&name) {
            return;
        }
        if let Some(what) = of_content(flags) {
            if !known.is_some_and(|id| own.explains(id, &what) && !self.is_in_several_shares(id)) {
                if what != What::Attributes
                    && let Some(id) = known
                {
                    self.uncache(id);
                }
                self.queue.push(what, name, is_dir);
            }
            return;
        }
        self.uncache(dir);
        if flags.contains(ReadFlags::CREATE) {
            self.queue.push(What::Create, name, is_dir);
        } else if flags.contains(ReadFlags::MOVED_FROM) {
            self.queue.push(What::MoveAway(cookie), name, is_dir);
        } else if flags.contains(ReadFlags::MOVED_TO) {
            self.moved_to(name, cookie, is_dir);
        } else if flags.contains(ReadFlags::DELETE) {
            // The kernel caches a symlink's target permanently, and the next symlink may get the same identity.
            let is_link = |node: &Node| node.shown.kind() == FileType::Symlink && node.shown.links == 1;
            if let Some(id) = known.filter(|id| self.tree.nodes.get(*id).is_some_and(is_link)) {
                self.tree.nodes.retire(id);
            }
            self.queue.push(What::Remove, name, is_dir);
        }
    }

    fn moved_to(&mut self, name: Name, cookie: u32, is_dir: bool) {
        let share = |id: u64| self.tree.nodes.get(id).map(|node| node.share);
        let mut nearby = self.queue.waiting.iter_mut().rev().take(NEARBY);
        if let Some(first) =
            nearby.find(|it| it.what == What::MoveAway(cookie) && share(it.name.0) == share(name.0))
        {
            first.what = What::Rename(name);
            return;
        }
        // The machine did not see the source of this move, so the entry is new to the machine.
        if self.tree.nodes.find(&name).is_some() {
            self.queue.push(What::Remove, name.clone(), is_dir);
        }
        self.queue.push(What::Create, name.clone(), is_dir);
        if !is_dir {
            self.queue.push(What::Write, name, false);
        }
    }

    /// Returns whether the node is visible in several shares. This matters when the machine changes the file through
    /// one share, because its kernel does not report the change in the other shares.
    fn is_in_several_shares(&self, id: u64) -> bool {
        let nodes = &self.tree.nodes;
        let names = nodes.get(id).into_iter().flat_map(|node| &node.names);
        let mut shares = names.filter_map(|(parent, _)| Some(nodes.get(*parent)?.share));
        shares.next().is_some_and(|first| shares.any(|other| other != first))
    }

    fn uncache(&mut self, id: u64) {
        if let Some(node) = self.tree.nodes.get_mut(id) {
            node.cached = None;
        }
    }

    fn of_node(&mut self, id: u64, what: What) {
        if matches!(what, What::Modify | What::Write | What::Close) {
            self.uncache(id);
        }
        let Some(node) = self.tree.nodes.get(id) else { return };
        match node.names.first() {
            Some(name) => self.queue.push(what, name.clone(), node.shown.is_dir()),
            // The share itself, over a serial port.
            None if id == ROOT => self.queue.push(What::Refresh, (ROOT, ".".into()), true),
            None => {}
        }
    }

    /// Makes the machine's kernel fetch a node's attributes again.
    pub(super) fn refresh(&mut self, id: u64) {
        self.of_node(id, What::Refresh);
    }

    fn follow_source(&mut self, number: u32) {
        if !self.tree.follow(number) {
            return;
        }
        match self.tree.sources.get(&number).map(|source| source.node) {
            Some(id) if self.tree.nodes.get(id).is_some_and(|node| node.shown.is_file()) => {
                self.of_node(id, What::Write)
            }
            _ => self.queue.lose(),
        }
    }

    /// Checks whether each share's source path still leads to the same file, because inotify does not report that an
    /// ancestor directory was replaced.
    pub(crate) fn follow_sources(&mut self) {
        self.read_events();
        for number in self.tree.sources.keys().copied().collect::<Vec<_>>() {
            self.follow_source(number);
        }
    }

    pub(crate) fn has_changes_before(&self, time: Instant) -> bool {
        let replayed = self.replayer.as_ref().and_then(|replayer| replayer.pending());
        let mut times = self.queue.waiting.iter().chain(replayed).map(|it| it.since).chain(self.queue.lost);
        times.any(|since| since <= time)
    }

    /// Whether the watching thread needs periodic ticks. Without a share or a queued change, it sleeps until it is
    /// woken.
    pub(crate) fn needs_ticks(&self) -> bool {
        !self.tree.sources.is_empty() || self.queue.is_busy()
    }

    pub(crate) fn wake_watcher(&self) {
        self.queue.wake();
    }

    /// Returns whether the machine must be notified that changes are waiting.
    pub(crate) fn must_ring(&mut self, is_tick: bool) -> bool {
        self.read_events();
        if is_tick {
            self.follow_sources();
            for id in self.loans.expire() {
                self.refresh(id);
            }
        }
        let must_ring = self.queue.is_busy() && (is_tick || !self.queue.has_rung);
        self.queue.has_rung |= must_ring;
        must_ring
    }

    /// The next change, if there is one.
    pub(super) fn first_change(&mut self) -> Option<&Pending> {
        if self.queue.waiting.is_empty()
            && let Some(since) = self.queue.lost.take()
        {
            let dirs = self.tree.nodes.select(|node| node.shown.is_dir() && node.role != Role::Phantom);
            for dir in dirs {
                self.uncache(dir);
                let found = self.differences(dir).into_iter();
                self.queue.waiting.extend(found.map(|(what, name, is_dir)| Pending {
                    what,
                    name,
                    is_dir,
                    since,
                }));
            }
        }
        self.queue.waiting.front()
    }

    /// Returns the differences between a directory of the mirror and the real files. Only names that the kernel has
    /// cached are compared, which bounds the work.
    fn differences(&self, id: u64) -> Vec<(What, Name, bool)> {
        let mut found = Vec::new();
        let dir = self.tree.dir(id);
        if id != ROOT && dir.is_err() {
            return found;
        }
        let Some(node) = self.tree.nodes.get(id) else { return found };
        if id == ROOT && self.is_serial() {
            found.push((What::Refresh, (ROOT, ".".into()), true));
        }
        for name in node.children.keys().chain(&node.absent).map(|name| (id, name.clone())) {
            let known = self.tree.nodes.at(&name).filter(|(_, node)| node.role != Role::Phantom);
            let now = match known {
                Some((child, Node { role: Role::Source, .. })) => self.tree.resolve(child).ok(),
                _ => dir.as_ref().ok().and_then(|dir| dir.child(&name.1).ok()),
            };
            match (known.map(|(_, node)| node), now.map(|now| now.stat)) {
                (Some(node), Some(now))
                    if node.role == Role::Source || node.shown.identity == now.identity =>
                {
                    let is_read = !node.handles.is_empty() && node.cached != Some(now.version());
                    if is_read || node.shown.version() != now.version() || node.role == Role::Source {
                        found.push((
                            if now.is_file() { What::Write } else { What::Attributes },
                            name,
                            now.is_dir(),
                        ));
                    }
                }
                (node, now) => {
                    found.extend(node.map(|node| (What::MoveAway(0), name.clone(), node.shown.is_dir())));
                    found.extend(now.map(|now| (What::Create, name, now.is_dir())));
                }
            }
        }
        found
    }
}

fn of_content(flags: ReadFlags) -> Option<What> {
    let kinds = [
        (ReadFlags::MODIFY, What::Modify),
        (ReadFlags::CLOSE_WRITE, What::Close),
        (ReadFlags::ATTRIB, What::Attributes),
    ];
    kinds.into_iter().find(|(flag, _)| flags.contains(*flag)).map(|(_, what)| what)
}
