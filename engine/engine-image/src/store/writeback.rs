//! Syncs to disk while a large layer is being unpacked, so that the final sync has little left to write.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Store;

/// The minimum number of bytes between two syncs.
const STEP: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct Writeback {
    pending: AtomicU64,
    running: AtomicBool,
    /// The error of a background sync, kept for the final sync because the kernel reports a failed write only once. The
    /// lock is held during a sync.
    failure: Mutex<Option<io::Error>>,
}

impl Writeback {
    /// Waits for a running sync to finish. If a background sync has failed, returns its error and clears it.
    pub(super) fn finish(&self) -> io::Result<()> {
        self.failure().take().map_or(Ok(()), Err)
    }

    fn failure(&self) -> MutexGuard<'_, Option<io::Error>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store {
    /// Counts unpacked bytes, and starts a background sync when the count reaches a threshold.
    pub(super) fn note_unpacked(&self, bytes: u64) {
        let state = &self.inner.writeback;
        if state.pending.fetch_add(bytes, Ordering::Relaxed) < STEP
            || state.running.swap(true, Ordering::SeqCst)
        {
            return;
        }
        state.pending.store(0, Ordering::Relaxed);
        let store = self.clone();
        let sync = move || {
            let state = &store.inner.writeback;
            let mut failure = state.failure();
            if let Ok(root) = File::open(store.root())
                && let Err(error) = rustix::fs::syncfs(root)
            {
                *failure = Some(error.into());
            }
            state.running.store(false, Ordering::SeqCst);
        };
        if std::thread::Builder::new().name("image-sync".into()).spawn(sync).is_err() {
            state.running.store(false, Ordering::SeqCst);
        }
    }
}
