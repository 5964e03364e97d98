//! The contexts of earlier builds, kept so that the next build transfers only what changed.
//!
//! Each context is stored as a directory tree, which never changes while a build uses it. Builds share a tree if their
//! file listings are equal, and otherwise get separate trees. Listings are only in memory, so a restarted engine
//! deletes the old trees.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, SystemTime};

use engine_build::solve::{CacheRecord as Record, Directory, Filter};
use tokio::sync::mpsc;

use super::listing;
use super::receive::{QUEUE, Transfer};
use super::tree::Tree;
use crate::messages::session::Stat;
use engine_grpc::{Channel, Status};

/// The maximum number of unused trees to keep. Their combined size is also limited to a tenth of the disk.
const MAX_TREES: usize = 256;
const MAX_ENTRIES: usize = 500_000;
const MAX_AGE: Duration = Duration::from_secs(48 * 3600);
/// The amount of free disk space below which no trees are kept. On a small disk, the threshold is a tenth of the disk
/// instead.
const LOW_SPACE: u64 = 1 << 30;
/// The disk space that a transfer leaves free for containers and their logs.
const RESERVE: u64 = 32 << 20;

/// All build contexts that an engine has cached.
pub(crate) struct Contexts {
    root: PathBuf,
    kept: Mutex<Vec<Kept>>,
    /// One lock per client directory. It serialises the updates of that directory, so that a second update can reuse
    /// the tree that the first produced.
    turns: Mutex<HashMap<Key, Weak<tokio::sync::Mutex<()>>>>,
}

/// Identifies the stored tree of a client's directory, as a pair of shared key and directory name. The shared key is
/// the session's key, followed by the directory's own key if it has one. If the shared key is empty, no later build can
/// be matched to the tree, so the tree is deleted after its build.
type Key = (String, String);

struct Kept {
    key: Key,
    filter: Filter,
    /// The tree. Each build that uses it holds a clone.
    tree: Arc<Tree>,
    created: SystemTime,
    last_used: SystemTime,
    uses: u64,
}

impl Kept {
    fn is_reusable(&self) -> bool {
        let (shared_key, _) = &self.key;
        !shared_key.is_empty()
    }

    fn serves(&self, key: &Key) -> bool {
        self.is_reusable() && self.key == *key
    }

    fn in_use(&self) -> bool {
        Arc::strong_count(&self.tree) > 1
    }

    fn record(&self) -> Record {
        let id = self.tree.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut record =
            Record::new(id, "source.local", format!("local source for {}", self.key.1), self.created);
        record.mutable = true;
        record.in_use = self.in_use();
        record.size = self.tree.size;
        record.last_used = self.last_used;
        record.usage_count = self.uses;
        record
    }
}

impl Contexts {
    pub(crate) fn open(root: PathBuf) -> Arc<Contexts> {
        let leftovers = std::fs::read_dir(&root).into_iter().flatten().flatten().map(|entry| Tree {
            path: entry.path(),
            entries: Vec::new(),
            size: 0,
            checksums: Arc::default(),
        });
        delete_in_background(leftovers.collect());
        Arc::new(Contexts { root, kept: Mutex::default(), turns: Mutex::default() })
    }

    /// Copies a client's directory to the engine's disk.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        channel: &Channel,
        key: Key,
        filter: &Filter,
        transferred: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Directory, Status> {
        let mut transfer =
            Transfer::open(channel, &key.1, &filter.exclude, &filter.follow, transferred).await?;
        let entries = transfer.list().await?;
        let _turn = self.turn(&key).lock_owned().await;
        let tree = match self.share(&key, &entries) {
            Some(tree) => transfer.finish().await.map(|()| tree)?,
            None => self.update(transfer, key, filter, entries).await?,
        };
        let path = tree.path.clone();
        let checksums = tree.checksums.clone();
        let lease = Lease { tree: Some(tree), contexts: self.clone() };
        Ok(Directory::new(path, checksums, lease).map_err(not_stored)?)
    }

    pub(crate) fn records(&self) -> Vec<Record> {
        self.kept().iter().map(Kept::record).collect()
    }

    /// Deletes the unused trees that `chosen` accepts. Blocks.
    pub(crate) fn remove(&self, chosen: impl Fn(&Record) -> bool) -> Vec<Record> {
        let removed: Vec<_> =
            self.kept().extract_if(.., |kept| !kept.in_use() && chosen(&kept.record())).collect();
        removed.iter().map(Kept::record).collect()
    }

    /// The free and the total bytes of the disk.
    pub(crate) fn space(&self) -> (u64, u64) {
        free_space(self.root.parent().unwrap_or(&self.root))
    }

    fn share(&self, key: &Key, entries: &[Stat]) -> Option<Arc<Tree>> {
        let mut all = self.kept();
        let kept = all.iter_mut().find(|kept| kept.serves(key) && kept.tree.entries == entries)?;
        kept.last_used = SystemTime::now();
        kept.uses += 1;
        Some(kept.tree.clone())
    }

    async fn update(
        self: &Arc<Self>,
        transfer: Transfer<'_>,
        key: Key,
        filter: &Filter,
        entries: Vec<Stat>,
    ) -> Result<Arc<Tree>, Status> {
        listing::validate(&entries)?;
        let earlier = self.take_closest(&key, filter, &entries);
        let (created, uses) =
            earlier.as_ref().map_or((SystemTime::now(), 0), |kept| (kept.created, kept.uses));
        let tree = match earlier.and_then(|kept| Arc::into_inner(kept.tree)) {
            Some(tree) => tree,
            None => Tree::create(self.root.join(&engine_host::random::id()[..25])).map_err(not_stored)?,
        };
        let changes = listing::changes(&tree.entries, &entries);
        let wanted: Vec<usize> =
            changes.create.iter().copied().filter(|&at| entries[at].content_size() > 0).collect();
        let needed = listing::content_size(wanted.iter().map(|&at| &entries[at]));
        let freed = listing::content_size(changes.remove.iter().map(|&at| &tree.entries[at]));
        let (queue, packets) = mpsc::channel(QUEUE);
        let contexts = self.clone();
        let writer = tokio::task::spawn_blocking(move || {
            let room = contexts.make_room(needed, freed)?;
            tree.update(entries, &changes, packets, room)
        });
        let downloaded = transfer.download(&wanted, queue).await;
        let tree = match (writer.await?, downloaded) {
            (Ok(tree), Ok(())) => Arc::new(tree),
            (Err(error), _) if error.kind() != std::io::ErrorKind::UnexpectedEof => {
                return Err(not_stored(error).into());
            }
            (_, downloaded) => return Err(downloaded.err().unwrap_or_else(Status::disconnected)),
        };
        let last_used = SystemTime::now();
        self.kept().push(Kept {
            key,
            filter: filter.clone(),
            tree: tree.clone(),
            created,
            last_used,
            uses: uses + 1,
        });
        Ok(tree)
    }

    /// Takes an unused tree that has the same filter or, failing that, mostly the same files. A tree whose files mostly
    /// differ is not taken, because it probably belongs to another Dockerfile in the same directory.
    fn take_closest(&self, key: &Key, filter: &Filter, entries: &[Stat]) -> Option<Kept> {
        let mut all = self.kept();
        let unused = || all.iter().enumerate().rev().filter(|(_, kept)| kept.serves(key) && !kept.in_use());
        let mostly_stays = |tree: &Tree| {
            let removed = listing::changes(&tree.entries, entries).remove;
            listing::content_size(removed.iter().map(|&at| &tree.entries[at])) < tree.size / 2
        };
        let same_filter = unused().find(|(_, kept)| kept.filter == *filter);
        let (position, _) = same_filter.or_else(|| unused().find(|(_, kept)| mostly_stays(&kept.tree)))?;
        Some(all.remove(position))
    }

    /// Frees disk space for a transfer, and returns the number of bytes that the transfer may write. Blocks.
    fn make_room(&self, needed: u64, freed: u64) -> std::io::Result<u64> {
        let room = || self.space().0.saturating_add(freed).saturating_sub(RESERVE);
        if needed > room() {
            self.remove(|_| true);
        }
        match room() {
            room if needed > room => Err(std::io::Error::other(format!(
                "no space left on device: it needs {} MB and the engine's disk has {} MB; list what the build does \
                 not need in .dockerignore, or run `docker system prune`",
                needed.div_ceil(1_000_000),
                room / 1_000_000
            ))),
            room => Ok(room),
        }
    }

    /// Deletes the least recently used trees that exceed the limits.
    fn collect(&self) {
        let (free, total) = self.space();
        let max_bytes = if free < LOW_SPACE.min(total / 10) { 0 } else { total / 10 };
        let mut trees = 0;
        let mut entries = 0;
        let mut bytes = 0;
        let mut all = self.kept();
        all.sort_by_key(|kept| std::cmp::Reverse(kept.last_used));
        let excess = all.extract_if(.., |kept| {
            let with = (trees + 1, entries + kept.tree.entries.len(), bytes + kept.tree.size);
            let is_useful = kept.is_reusable() && kept.last_used.elapsed().unwrap_or_default() < MAX_AGE;
            let stays = kept.in_use()
                || is_useful && with.0 <= MAX_TREES && with.1 <= MAX_ENTRIES && with.2 <= max_bytes;
            if stays {
                (trees, entries, bytes) = with;
            }
            !stays
        });
        delete_in_background(excess.collect());
        // The most recent tree is last, as after an update.
        all.reverse();
    }

    fn turn(&self, key: &Key) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock().expect("no code panics holding it");
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(key).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(key.clone(), Arc::downgrade(&turn));
        turn
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.kept.lock().expect("no code panics holding it")
    }
}

/// Marks a cached context tree as being in use by a build.
struct Lease {
    tree: Option<Arc<Tree>>,
    contexts: Arc<Contexts>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.tree = None;
        self.contexts.collect();
    }
}

fn delete_in_background<T: Send + 'static>(trees: Vec<T>) {
    if !trees.is_empty() {
        // If the thread cannot be spawned, the trees are dropped on the current thread.
        let _ = std::thread::Builder::new().name("contexts".into()).spawn(move || drop(trees));
    }
}

fn free_space(path: &Path) -> (u64, u64) {
    let space = |disk: rustix::fs::StatVfs| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize);
    rustix::fs::statvfs(path).map_or((u64::MAX, u64::MAX), space)
}

fn not_stored(error: std::io::Error) -> String {
    format!("could not store the build context: {error}")
}
