//! Reclaims disk space by purging the log up to the stored state and defragmenting the state file.

use std::{
    io,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use tokio::task::spawn_blocking;

use crate::{Image, Machine, Node, flush, space::MIN_FREE};

const PURGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for readers of the state file that block it from being shrunk.
const READERS_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum lag, in entries, at which a follower counts as nearby. When the leader purges its log, it keeps the
/// entries that a nearby follower still lacks. Otherwise that follower would need a snapshot, which takes room on its
/// disk.
const NEARBY: u64 = 1000;

/// Tries to free disk space for a write of `bytes` by storing the state and purging the log. Does nothing if more than
/// `bytes` are already spare. Returns the number of spare bytes afterwards.
pub(crate) async fn for_write(node: &Node, bytes: u64) -> u64 {
    let _alone = node.inner.space.reclaiming.lock().await;
    if node.spare_bytes() <= bytes {
        cut_log(node).await;
        let is_stored = node.inner.machine.shared.stored.load(Ordering::Acquire)
            == *node.inner.machine.shared.applied.borrow();
        if !is_stored && flush::has_room_to_store(node) && flush::store(node).await.is_ok() {
            cut_log(node).await;
        }
    }
    node.spare_bytes()
}

async fn cut_log(node: &Node) {
    let stored = node.inner.machine.shared.stored.load(Ordering::Acquire);
    let away = node.out_of_touch();
    let nearby =
        node.status().matched.into_iter().filter(|(id, at)| !away.contains(id) && at + NEARBY >= stored);
    // `upto` counts entries from 1, as the WAL does.
    let upto = nearby.map(|(_, at)| at).fold(stored, u64::min);
    if upto < node.inner.log.range().start {
        return;
    }
    // The core purges no further than its last snapshot, which is made in the background.
    let trigger = node.inner.raft.trigger();
    let wait = node.inner.raft.wait(Some(PURGE_TIMEOUT));
    if trigger.snapshot().await.is_ok()
        && wait.metrics(|now| now.snapshot.is_some_and(|id| id.index + 1 >= upto), "snapshot").await.is_ok()
        && trigger.purge_log(upto - 1).await.is_ok()
    {
        let _ = wait.metrics(|now| now.purged.is_some_and(|id| id.index + 1 >= upto), "purge").await;
    }
}

impl Node {
    /// Returns the space of compacted history to the file system. If there is room for a copy of the data, the member
    /// keeps serving meanwhile. Otherwise the file is compacted in place, and requests wait.
    ///
    /// # Errors
    /// Fails if there is room for neither a copy nor an in-place compaction, or if the storage fails.
    pub async fn defragment(&self) -> io::Result<()> {
        // A separate task finishes the defragmentation even if the caller gives up.
        tokio::spawn(defragment(self.clone())).await?
    }
}

async fn defragment(node: Node) -> io::Result<()> {
    let _alone = node.inner.space.reclaiming.lock().await;
    let has_room_to_copy = || node.free_bytes() > node.live_bytes().unsigned_abs() * 2 + MIN_FREE;
    let is_tight = node.is_disk_full() || !has_room_to_copy();
    let machine = node.inner.machine.clone();
    let before = node.stored_bytes();
    let step = machine.tuning().sweep_step.max(1);
    let swept = spawn_blocking(move || {
        while machine.sweep(step)? {}
        io::Result::Ok(())
    });
    swept.await??;
    if is_tight {
        cut_log(&node).await;
    }
    let machine = node.inner.machine.clone();
    let copies = has_room_to_copy();
    let done = spawn_blocking(move || Ok(copies && machine.rewrite()? || machine.shrink()?)).await?;
    if is_tight {
        cut_log(&node).await;
    }
    node.recheck_disk();
    match flush::stop_if_fatal(&node, done).await? {
        true => tracing::info!(before, after = node.stored_bytes(), "finished defragmenting"),
        false => return Err(io::Error::other("there is no room for a copy, and a long read is in the way")),
    }
    Ok(())
}

impl Machine {
    /// Replaces the state file with a copy without unused pages. Returns false if no copy could be made.
    fn rewrite(&self) -> io::Result<bool> {
        let storing = self.storing();
        let (_, view, applied) = self.seal(&storing)?;
        let copy = self.collect(Image::View(view));
        let Ok(copy) = copy.inspect_err(|error| tracing::warn!(%error, "could not copy the state")) else {
            return Ok(false);
        };
        // After an error, the state file may be either the old file or the copy, so even a full disk is fatal here.
        let base = self.shared.store.replace(copy).map_err(io::Error::other)?;
        self.stored(base, applied);
        Ok(true)
    }

    /// Compacts the state file in place. Returns false if readers keep blocking that.
    fn shrink(&self) -> io::Result<bool> {
        let storing = self.storing();
        self.store_holding(&storing)?;
        let deadline = Instant::now() + READERS_TIMEOUT;
        while !self.shared.store.shrink()? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(true)
    }
}
